#include "tarrymq/runtime/worker_thread.h"

#include <future>

namespace tarry {

WorkerThread::WorkerThread(AtStop at_stop, size_t threads) : at_stop_(at_stop) {
  try {
    while (threads_.size() < threads) {
      threads_.emplace_back([this] {
        while (Task task = take()) {
          task_began_.store(std::chrono::steady_clock::now(), std::memory_order_relaxed);
          task();
          task_began_.store({}, std::memory_order_relaxed);
        }
      });
    }
  } catch (const std::exception&) {
    stop();  // No destructor will join the threads that did start.
    throw;
  }
}

void WorkerThread::run(Task task) {
  {
    std::lock_guard lock(mutex_);
    if (stopping_) return;
    queue_.push_back(std::move(task));
  }
  wake_.notify_one();
}

void WorkerThread::run_after(std::chrono::milliseconds pause, Task task) {
  if (pause.count() <= 0) return run(std::move(task));
  std::lock_guard lock(mutex_);
  if (stopping_) return;
  later_.emplace(std::chrono::steady_clock::now() + pause, std::move(task));
  wake_.notify_all();
}

void WorkerThread::stop() {
  decltype(queue_) dropped;
  decltype(later_) dropped_later;
  {
    std::lock_guard lock(mutex_);
    stopping_ = true;
    if (at_stop_ == AtStop::drop) dropped.swap(queue_);
    dropped_later.swap(later_);
  }
  wake_.notify_all();
  for (std::thread& thread : threads_) thread.join();
  threads_.clear();
  run_queued();
}

void WorkerThread::wait() {
  if (threads_.empty()) {
    run_queued();
    return;
  }
  std::promise<void> reached;
  const std::future<void> done = reached.get_future();
  run([reached = std::move(reached)]() mutable { reached.set_value(); });
  done.wait();
}

bool WorkerThread::run_queued() {
  decltype(queue_) tasks;
  {
    std::lock_guard lock(mutex_);
    tasks.swap(queue_);
  }
  for (Task& task : tasks) task();
  return !tasks.empty();
}

int64_t WorkerThread::task_age_ms() const {
  using std::chrono::steady_clock;
  const steady_clock::time_point began = task_began_.load(std::memory_order_relaxed);
  if (began == steady_clock::time_point{}) return 0;
  return std::chrono::duration_cast<std::chrono::milliseconds>(steady_clock::now() - began).count();
}

Task WorkerThread::take() {
  std::unique_lock lock(mutex_);
  for (;;) {
    while (!later_.empty() && later_.begin()->first <= std::chrono::steady_clock::now())
      queue_.push_back(std::move(later_.extract(later_.begin()).mapped()));
    if (!queue_.empty()) break;
    if (stopping_) return {};
    if (later_.empty()) {
      wake_.wait(lock);
    } else {
      const auto due = later_.begin()->first;  // The entry may be gone when the wait ends.
      wake_.wait_until(lock, due);
    }
  }
  Task task = std::move(queue_.front());
  queue_.pop_front();
  return task;
}

}  // namespace tarry
