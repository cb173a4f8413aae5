#include "http/worker_pool.h"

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
  void add_new(std::function<void()> work) { add(new_, std::move(work)); }
  void add_continuation(std::function<void()> work) { add(continued_, std::move(work)); }

  /// Counts the requests that have not been answered, whether they have begun or not.
  void count_unanswered(int change) {
    const std::lock_guard lock(mutex_);
    unanswered_ += change;
    if (change < 0 && !new_.empty()) changed_.notify_one();
  }

  void close() {
    Line dropped_new, dropped_continued;
    const std::lock_guard lock(mutex_);
    closed_ = true;
    dropped_new.swap(new_);
    dropped_continued.swap(continued_);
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
  /// Each request that has begun holds its rows in memory.
  static constexpr std::ptrdiff_t kBegunMax = 8;

  void add(Line& line, std::function<void()> work) {
    std::unique_lock lock(mutex_);
    if (closed_) return;
    line.push_back(std::move(work));
    lock.unlock();
    changed_.notify_one();
  }

  bool may_begin() const { return !new_.empty() && unanswered_ - std::ssize(new_) < kBegunMax; }

  /// The two lines take turns.
  std::function<void()> take() {
    std::unique_lock lock(mutex_);
    changed_.wait(lock, [this] { return closed_ || may_begin() || !continued_.empty(); });
    if (closed_) return nullptr;
    took_new_ = may_begin() && (!took_new_ || continued_.empty());
    Line& line = took_new_ ? new_ : continued_;
    std::function<void()> work = std::move(line.front());
    line.pop_front();
    return work;
  }

  std::mutex mutex_;
  std::condition_variable changed_;
  Line new_, continued_;
  std::ptrdiff_t unanswered_ = 0;
  bool took_new_ = false;
  bool closed_ = false;
};

class WorkerPool::PoolSink final : public Responder::Sink {
 public:
  PoolSink(Responder responder, std::shared_ptr<Backlog> backlog)
      : responder_(std::move(responder)), backlog_(std::move(backlog)) {
    backlog_->count_unanswered(1);
  }
  ~PoolSink() override { backlog_->count_unanswered(-1); }
  PoolSink(const PoolSink&) = delete;
  PoolSink& operator=(const PoolSink&) = delete;

  void deliver(Response response) override { responder_.send(std::move(response)); }
  void run_later(std::function<void()> work) override {
    // The work may answer at once on a worker, and that destroys this sink.
    const std::shared_ptr<Backlog> backlog = backlog_;
    backlog->add_continuation(std::move(work));
  }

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

void WorkerPool::post(std::function<void()> work) { backlog_->add_new(std::move(work)); }

Responder WorkerPool::adopt(Responder responder) {
  return Responder(std::make_shared<PoolSink>(std::move(responder), backlog_));
}

void WorkerPool::stop() {
  backlog_->close();
  for (std::thread& thread : threads_) thread.join();
  threads_.clear();
}

}  // namespace tarry::http
