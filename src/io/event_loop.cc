#include "tarrymq/io/event_loop.h"

#include <pthread.h>
#include <sys/socket.h>

#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/steady_timer.hpp>
#include <latch>
#include <thread>

namespace tarry {

struct EventLoop::State {
  boost::asio::io_context io{1};
  // The first timer creates Asio's own descriptors, which throws if there are none left.
  boost::asio::steady_timer first_timer{io};
  std::thread thread;
};

EventLoop::EventLoop() : state_(std::make_unique<State>()) {}
EventLoop::~EventLoop() { stop(); }

Result<std::unique_ptr<EventLoop>, std::string> EventLoop::start(const char* thread_name) {
  try {
    std::unique_ptr<EventLoop> loop(new EventLoop);
    loop->state_->thread = std::thread([&io = loop->state_->io, thread_name] {
      ::pthread_setname_np(::pthread_self(), thread_name);
      const auto guard = boost::asio::make_work_guard(io);
      io.run();
    });
    return loop;
  } catch (const std::exception& error) {
    return std::string("cannot start the thread ") + thread_name + ": " + error.what() +
           "; check the limits on open files and threads";
  }
}

Result<std::unique_ptr<EventLoop>, std::string> EventLoop::make() {
  try {
    return std::unique_ptr<EventLoop>(new EventLoop);
  } catch (const std::exception& error) {
    return std::string(error.what()) + "; check the limit on open files";
  }
}

void EventLoop::run_until(const std::function<bool()>& is_done) {
  state_->io.restart();
  const auto guard = boost::asio::make_work_guard(state_->io);
  while (!is_done()) state_->io.run_one();
}

void EventLoop::post(Task task) {
  boost::asio::post(state_->io, [task = std::move(task)]() mutable { task(); });
}

void EventLoop::run_and_wait(const std::function<void()>& work) {
  if (state_->io.get_executor().running_in_this_thread()) return work();
  // The latch is shared because count_down() may still use it when wait() has returned.
  const auto finished = std::make_shared<std::latch>(1);
  post([&work, finished] {
    work();
    finished->count_down();
  });
  finished->wait();
}

void EventLoop::stop() {
  state_->io.stop();
  if (state_->thread.joinable()) state_->thread.join();
}

struct LoopTimer::State {
  explicit State(boost::asio::io_context& io) : timer(io) {}
  boost::asio::steady_timer timer;
  uint64_t setting = 0;  // Asio cannot cancel a wait that has already expired.
};

LoopTimer::LoopTimer(EventLoop& loop) : state_(std::make_shared<State>(loop.state_->io)) {}

void LoopTimer::set(int64_t delay_ms, std::function<void()> ring) {
  state_->timer.expires_after(std::chrono::milliseconds(delay_ms));
  state_->timer.async_wait([weak = std::weak_ptr(state_), setting = ++state_->setting,
                            ring = std::move(ring)](const boost::system::error_code&) {
    if (!weak.expired() && weak.lock()->setting == setting) ring();
  });
}

void LoopTimer::cancel() {
  ++state_->setting;
  state_->timer.cancel();
}

struct SocketWatch::State {
  explicit State(boost::asio::io_context& io) : descriptor(io) {}
  boost::asio::posix::stream_descriptor descriptor;
};

SocketWatch::SocketWatch(EventLoop& loop, int socket)
    : state_(std::make_shared<State>(loop.state_->io)) {
  boost::system::error_code ec;
  state_->descriptor.assign(socket, ec);
  // Each wait then ends at once, and its callback finds that the connection has ended.
  if (ec) ::shutdown(socket, SHUT_RDWR);
}

SocketWatch::~SocketWatch() { state_->descriptor.release(); }

void SocketWatch::when(Event event, std::function<void()> ready) {
  using Base = boost::asio::posix::descriptor_base;
  auto handler = [weak = std::weak_ptr(state_),
                  ready = std::move(ready)](const boost::system::error_code& = {}) {
    if (!weak.expired()) ready();
  };
  if (event == Event::turn)
    return boost::asio::post(state_->descriptor.get_executor(), std::move(handler));
  const auto type = event == Event::readable   ? Base::wait_read
                    : event == Event::writable ? Base::wait_write
                                               : Base::wait_error;
  state_->descriptor.async_wait(type, std::move(handler));
}

}  // namespace tarry
