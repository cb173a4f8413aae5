#include "tarrymq/io/name_lookup.h"

#include <cstdlib>
#include <map>
#include <mutex>
#include <vector>

#include "tarrymq/runtime/start_thread.h"

namespace tarry {

struct NameLookup::Waiter : std::enable_shared_from_this<Waiter> {
  void answer(const SocketAddresses& addresses) {
    const std::lock_guard lock(mutex);
    if (loop == nullptr) return;
    loop->post([self = shared_from_this(), addresses] {
      if (const auto call = std::exchange(self->done, nullptr)) call(addresses);
    });
  }

  std::mutex mutex;
  EventLoop* loop = nullptr;                  // null once the lookup is destroyed
  std::function<void(SocketAddresses)> done;  // Only the loop's thread uses it.
};

class NameLookup::Threads {
 public:
  /// The object is never destroyed, because the process does not wait for a resolver when it exits.
  static Threads& of_process() {
    static Threads* const threads = [] {
      std::atexit([] { of_process().join_finished(); });
      return new Threads;
    }();
    return *threads;
  }

  void ask(const HostPort& where, const std::shared_ptr<Waiter>& waiter) {
    join_finished();
    const std::lock_guard lock(mutex_);
    auto job = running_.find(where.text());
    if (job == running_.end()) {
      auto thread = start_thread([this, where] { finish(where, resolve(where, false)); });
      if (!thread) return waiter->answer(thread.error());
      job = running_.emplace(where.text(), Job{std::move(*thread), {}}).first;
    }
    std::erase_if(job->second.waiters, [](const auto& other) { return other.expired(); });
    job->second.waiters.push_back(waiter);
  }

 private:
  struct Job {
    std::thread thread;
    std::vector<std::weak_ptr<Waiter>> waiters;
  };

  void finish(const HostPort& where, const SocketAddresses& addresses) {
    const std::lock_guard lock(mutex_);
    auto job = running_.extract(where.text());
    for (const auto& weak : job.mapped().waiters) {
      if (const auto waiter = weak.lock()) waiter->answer(addresses);
    }
    finished_.push_back(std::move(job.mapped().thread));
  }

  void join_finished() {
    const std::lock_guard lock(mutex_);
    for (std::thread& thread : finished_) thread.join();
    finished_.clear();
  }

  std::mutex mutex_;
  std::map<std::string, Job> running_;
  std::vector<std::thread> finished_;
};

NameLookup::NameLookup(EventLoop& loop, const HostPort& where,
                       std::function<void(SocketAddresses)> done)
    : waiter_(std::make_shared<Waiter>()) {
  waiter_->loop = &loop;
  waiter_->done = std::move(done);
  if (const SocketAddresses numeric = resolve(where, true)) {
    waiter_->answer(numeric);
  } else {
    Threads::of_process().ask(where, waiter_);
  }
}

NameLookup::~NameLookup() {
  const std::lock_guard lock(waiter_->mutex);
  waiter_->loop = nullptr;
  waiter_->done = nullptr;
}

}  // namespace tarry
