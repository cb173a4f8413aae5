#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/task.h"

namespace tarry {

/// The kernel's waits use real time, so the transport does too.
inline int64_t monotonic_us() {
  const auto now = std::chrono::steady_clock::now().time_since_epoch();
  return std::chrono::duration_cast<std::chrono::microseconds>(now).count();
}
inline int64_t monotonic_ms() { return monotonic_us() / 1'000; }

/// A thread that runs Asio's event loop. An object that takes a loop belongs to that thread until
/// stop() has returned, and must be destroyed before the loop. Destroying such an object cancels
/// its callbacks, and a callback may destroy the object that called it.
class EventLoop {
 public:
  static Result<std::unique_ptr<EventLoop>, std::string> start(const char* thread_name);
  /// Makes a loop without a thread. It belongs to the caller of run_until(), and runs only there.
  static Result<std::unique_ptr<EventLoop>, std::string> make();
  ~EventLoop();

  void run_until(const std::function<bool()>& is_done);

  /// Any thread may call it. After stop(), the task never runs.
  void post(Task task);
  /// Runs `work` on the loop and waits for it. Any thread may call it before stop().
  void run_and_wait(const std::function<void()>& work);
  void stop();

 private:
  friend class LoopTimer;
  friend class SocketWatch;
  struct State;
  EventLoop();
  std::unique_ptr<State> state_;
};

class LoopTimer {
 public:
  explicit LoopTimer(EventLoop& loop);
  /// Replaces the previous callback, if that has not run.
  void set(int64_t delay_ms, std::function<void()> ring);
  void cancel();

 private:
  struct State;
  std::shared_ptr<State> state_;
};

/// Reports when a socket is ready. Each callback runs once. The socket must stay open for as long
/// as the watch exists, and can have only one watch.
class SocketWatch {
 public:
  enum class Event : uint8_t {
    readable,
    writable,
    broken,  // The socket has an error, or both of its directions have ended.
    turn,    // The loop has given its other work a turn.
  };
  SocketWatch(EventLoop& loop, int socket);
  ~SocketWatch();
  SocketWatch(const SocketWatch&) = delete;
  SocketWatch& operator=(const SocketWatch&) = delete;

  void when(Event event, std::function<void()> ready);

 private:
  struct State;
  std::shared_ptr<State> state_;
};

}  // namespace tarry
