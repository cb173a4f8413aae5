#pragma once

#include <deque>
#include <memory>

#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/worker_thread.h"

namespace tarry {

class Greeting;

/// Runs the steps of one shard's TLS handshakes on a thread of its own, one at a time, because a
/// step can compute for 10 ms. Only that shard may call it.
class HandshakeLine {
 public:
  /// Throws std::system_error if the system refuses the thread.
  explicit HandshakeLine(Shard& shard) : shard_(shard) {}

  /// Calls Greeting::shake_hands() on the thread, and then Greeting::after_step() on the shard. The
  /// greeting must not end or touch its socket before that, or before clear().
  void join(Greeting& greeting, bool preferred);
  /// Forgets all greetings, which then have to end. It waits for a step that is running.
  void clear();

 private:
  void run_next();

  Shard& shard_;
  std::deque<Greeting*> preferred_, others_;
  std::shared_ptr<Greeting*> running_;  // The thread's answer counts only while this lives.
  WorkerThread thread_{WorkerThread::AtStop::drop};
};

}  // namespace tarry
