#include "http/server/server_loop.h"

#include <sys/timerfd.h>
#include <unistd.h>

#include <boost/asio/post.hpp>
#include <cerrno>
#include <deque>
#include <system_error>
#include <utility>

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"

namespace tarry::http {
namespace {

/// A timer that is due before the kernel's next tick is costly to set in a virtual machine.
constexpr int64_t kTakeOverNs = 5'000'000;
/// The handlers of the same client, such as the end of its last connection, are no sign of a crowd.
constexpr int kHandlersBeforeTask = 4;

/// What a thread of a server has to do next.
struct Agenda {
  /// Gives the task to the workers.
  void pass_task_on() {
    if (task) std::exchange(workers, nullptr)->run(std::exchange(task, {}));
  }

  boost::asio::io_context& io;
  std::deque<Task> steps{};
  Task task{};
  std::shared_ptr<WorkerThread> workers{};
};
thread_local Agenda* own_agenda = nullptr;

/// Beast and the JSON library report some bad input by throwing. Unwinding releases the connection
/// that was being served, which closes it or answers 500, and all others go on.
template <class Run>
void run_guarded(Run run) {
  try {
    run();
  } catch (const std::exception& error) {
    log_for("http")->error("a request failed with an exception: {}", error.what());
  }
}

void run_steps() {
  for (std::deque<Task>& steps = own_agenda->steps; !steps.empty();) {
    Task step = std::move(steps.front());
    steps.pop_front();
    run_guarded([&] { step(); });
  }
}

/// Returns false if there was no handler to run.
bool run_handler(boost::asio::io_context& io, bool wait) {
  size_t count = 1;
  run_guarded([&] { count = wait ? io.run_one() : io.poll_one(); });
  run_steps();
  return count > 0;
}

}  // namespace

ServerLoop::ServerLoop(boost::asio::io_context& io)
    : io_(io), timer_(::timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC)) {
  if (!timer_) throw std::system_error(errno, std::system_category(), "timerfd_create");
  threads_[0] = std::jthread([this] { serve(); });
  try {
    threads_[1] = std::jthread([this] {
      if (stand_by()) serve();
    });
  } catch (const std::system_error&) {
    io_.stop();  // The first thread has to end before it can be joined.
    throw;
  }
}

ServerLoop::~ServerLoop() = default;

bool ServerLoop::is_here() { return own_agenda != nullptr; }

void ServerLoop::run(Task task, const std::shared_ptr<WorkerThread>& workers) {
  if (!is_here()) return workers->run(std::move(task));
  own_agenda->pass_task_on();
  own_agenda->task = std::move(task);
  own_agenda->workers = workers;
}

void ServerLoop::post_step(boost::asio::io_context& io, Task step) {
  if (is_here() && &own_agenda->io == &io) return own_agenda->steps.push_back(std::move(step));
  boost::asio::post(io, std::move(step));
}

void ServerLoop::serve() {
  Agenda agenda{io_};
  own_agenda = &agenda;
  while (run_handler(io_, true) && (run_taken_tasks() || stand_by())) {
  }
  own_agenda = nullptr;
  const std::lock_guard lock(mutex_);
  state_ = State::ended;
  set_timer(1);
}

bool ServerLoop::has_other_work() {
  for (int n = 0; n < kHandlersBeforeTask; ++n) {
    if (!run_handler(io_, false)) return false;
  }
  return true;
}

bool ServerLoop::run_taken_tasks() {
  while (own_agenda->task && !has_other_work()) {
    std::unique_lock lock(mutex_);
    if (state_ != State::covered) break;
    state_ = State::vacant;
    set_timer(kTakeOverNs);
    lock.unlock();
    own_agenda->workers = nullptr;
    {
      const SpareThread spare;  // The timer also covers the turn of a shard that the task asks.
      std::exchange(own_agenda->task, {})();
    }
    lock.lock();
    if (state_ != State::vacant) {
      lock.unlock();
      for (Task& step : std::exchange(own_agenda->steps, {}))
        boost::asio::post(io_, std::move(step));
      own_agenda->pass_task_on();
      return false;
    }
    state_ = State::covered;
    set_timer(0);
    lock.unlock();
    run_steps();
  }
  own_agenda->pass_task_on();
  return true;
}

bool ServerLoop::stand_by() {
  std::unique_lock lock(mutex_);
  if (state_ == State::alone) state_ = State::covered;
  while (state_ == State::covered) {
    lock.unlock();
    uint64_t expirations = 0;
    [[maybe_unused]] const ssize_t size = ::read(timer_.get(), &expirations, sizeof expirations);
    lock.lock();
  }
  if (state_ == State::ended) return false;
  state_ = State::alone;
  return true;
}

void ServerLoop::set_timer(int64_t ns) const {
  const itimerspec timeout{.it_interval = {}, .it_value = {0, ns}};
  (void)::timerfd_settime(timer_.get(), 0, &timeout, nullptr);  // These values cannot fail.
}

}  // namespace tarry::http
