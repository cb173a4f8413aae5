#pragma once

// Waking a thread takes longer than a small turn does. These two save wake-ups between the shards
// and the threads that work for them.

#include "tarrymq/runtime/task.h"

namespace tarry {

class Shard;

/// Runs `task` when the calling shard's thread is about to wait, or after a few more turns, so that
/// one wake-up of another thread covers all that a request gives it. On other threads it runs at
/// once. The task must not touch the state of a shard.
void when_shard_rests(Task task);

/// While it exists, the thread's mail does not wake the first waiting shard that it goes to. The
/// destructor borrows that shard's turn, or wakes it after all. The thread must hold no lock then,
/// and must not be needed for any turn to end. It has no effect on a shard's own thread.
class SpareThread {
 public:
  SpareThread();
  ~SpareThread();
  SpareThread(const SpareThread&) = delete;
  SpareThread& operator=(const SpareThread&) = delete;

 private:
  friend class Shard;
  const Shard* recipient_ = nullptr;
  Task visit_;
};

}  // namespace tarry
