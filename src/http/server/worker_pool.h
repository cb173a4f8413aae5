#pragma once

#include <cstddef>
#include <functional>
#include <memory>

#include "http/server/message.h"
#include "tarrymq/runtime/worker_thread.h"

namespace tarry::http {

/// Threads that serve long requests, so that the server's thread stays free for the quick ones.
/// Work starts in the order in which it was posted. Only the owner may call stop(), and any thread
/// may call adopt().
class WorkerPool {
 public:
  /// Whether the server's thread may do a part of the work (server_loop.h). It then runs beside
  /// the pool's threads, and may overtake what waits for them.
  enum class Help : uint8_t { none, of_server };

  WorkerPool(size_t threads, Help help)
      : threads_(std::make_shared<WorkerThread>(WorkerThread::AtStop::drop, threads)),
        help_(help) {}
  ~WorkerPool() { stop(); }
  WorkerPool(const WorkerPool&) = delete;
  WorkerPool& operator=(const WorkerPool&) = delete;

  /// Returns a responder that answers through `responder` and runs its later work in this pool. It
  /// may outlive the pool.
  Responder adopt(Responder responder);
  /// Waits for the work that is running. Work that has not started, or comes later, is dropped.
  void stop() { threads_->stop(); }

 private:
  const std::shared_ptr<WorkerThread> threads_;
  const Help help_;
};

}  // namespace tarry::http
