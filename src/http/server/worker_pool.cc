#include "http/server/worker_pool.h"

#include <condition_variable>
#include <deque>
#include <exception>
#include <mutex>
#include <utility>

#include "tarrymq/runtime/log.h"

namespace tarry::http {

/// Work is destroyed outside the lock, because a responder that it holds may post more.
class WorkerPool::Backlog {
 public:
  void add(std::function<void()> work) {
    std::unique_lock lock(mutex_);
    if (closed_) return;
    line_.push_back(std::move(work));
    lock.unlock();
    changed_.notify_one();
  }

  void close() {
    Line dropped;
    const std::lock_guard lock(mutex_);
    closed_ = true;
    dropped.swap(line_);
    changed_.notify_all();
  }

  /// An exception releases the request's responder, which answers 500.
  void run_until_closed() {
    while (const std::function<void()> work = take()) {
      try {
        work();
      } catch (const std::exception& error) {
        log_for("http")->error("a request failed with an exception: {}", error.what());
      }
    }
  }

 private:
  using Line = std::deque<std::function<void()>>;

  std::function<void()> take() {
    std::unique_lock lock(mutex_);
    changed_.wait(lock, [this] { return closed_ || !line_.empty(); });
    if (closed_) return nullptr;
    std::function<void()> work = std::move(line_.front());
    line_.pop_front();
    return work;
  }

  std::mutex mutex_;
  std::condition_variable changed_;
  Line line_;
  bool closed_ = false;
};

class WorkerPool::PoolSink final : public Responder::Sink {
 public:
  PoolSink(Responder responder, std::shared_ptr<Backlog> backlog)
      : responder_(std::move(responder)), backlog_(std::move(backlog)) {}

  void deliver(Response response) override {
    if (response.rest) {
      response.rest = [rest = std::move(response.rest), backlog = backlog_](Responder to) mutable {
        const Responder next(std::make_shared<PoolSink>(std::move(to), backlog));
        next.go_on_later([rest = std::move(rest), next] { rest(next); });
      };
    }
    responder_.send(std::move(response));
  }
  void run_later(std::function<void()> work) override {
    // The work may answer at once on a worker, and that destroys this sink.
    const std::shared_ptr<Backlog> backlog = backlog_;
    backlog->add(std::move(work));
  }
  bool abandoned() const override { return responder_.abandoned(); }
  void hold(std::shared_ptr<void> place) override { responder_.hold(std::move(place)); }

 private:
  const Responder responder_;
  const std::shared_ptr<Backlog> backlog_;
};

WorkerPool::WorkerPool(size_t threads) : backlog_(std::make_shared<Backlog>()) {
  try {
    for (size_t i = 0; i < threads; ++i)
      threads_.emplace_back([backlog = backlog_] { backlog->run_until_closed(); });
  } catch (const std::exception&) {
    stop();  // The system has refused a thread, and no destructor will join the others.
    throw;
  }
}

WorkerPool::~WorkerPool() { stop(); }

void WorkerPool::post(std::function<void()> work) { backlog_->add(std::move(work)); }

Responder WorkerPool::adopt(Responder responder) {
  return Responder(std::make_shared<PoolSink>(std::move(responder), backlog_));
}

void WorkerPool::stop() {
  backlog_->close();
  for (std::thread& thread : threads_) thread.join();
  threads_.clear();
}

}  // namespace tarry::http
