#pragma once

#include <array>
#include <boost/asio/io_context.hpp>
#include <memory>
#include <mutex>
#include <thread>

#include "tarrymq/runtime/descriptor.h"
#include "tarrymq/runtime/worker_thread.h"

namespace tarry::http {

/// Runs a server's io_context on one of two threads, which is then "the server's thread".
///
/// Waking a worker and being woken by it costs more than most requests do. So when no other client
/// needs the server, its thread does a worker's task itself. If that takes long, a timer lets the
/// other thread take the server over.
class ServerLoop {
 public:
  /// Throws std::system_error if the system refuses a descriptor or a thread.
  explicit ServerLoop(boost::asio::io_context& io);
  /// Waits until the io_context has run out of work.
  ~ServerLoop();

  /// Returns true on the threads of a server.
  static bool is_here();
  /// Runs a task on `workers`, or on the calling thread after its handler if that is a server's.
  static void run(Task task, const std::shared_ptr<WorkerThread>& workers);
  /// Runs a step of a request as a handler of `io`. The server's thread takes its own steps next,
  /// without asking the kernel for other work first.
  static void post_step(boost::asio::io_context& io, Task step);

 private:
  enum class State : uint8_t {
    alone,    // One thread serves, and the other is in a task or has not started.
    covered,  // One thread serves, and the other waits for the timer.
    vacant,   // One thread is in a task, and the other waits for the timer.
    ended,
  };

  void serve();
  /// These return true if the calling thread is to go on as the server's thread.
  bool run_taken_tasks();
  bool stand_by();
  bool has_other_work();
  void set_timer(int64_t ns) const;

  boost::asio::io_context& io_;
  Descriptor timer_;
  std::mutex mutex_;
  State state_ = State::alone;  // guarded by mutex_
  std::array<std::jthread, 2> threads_;
};

}  // namespace tarry::http
