#include "runtime/wake_timer.h"

#include <sys/timerfd.h>

#include <algorithm>
#include <boost/system/system_error.hpp>
#include <cerrno>

#include "tarrymq/runtime/shard_handler.h"

namespace tarry {
namespace {

constexpr int64_t kWakeSecondNs = 1'000'000'000;

}  // namespace

WakeTimer::WakeTimer(boost::asio::io_context& io, const Clock& clock) : io_(io), clock_(clock) {
  // A context without descriptors polls without a system call, and simulations never wait.
  if (dynamic_cast<const ManualClock*>(&clock) == nullptr) descriptor();
}

boost::asio::posix::stream_descriptor& WakeTimer::descriptor() {
  if (descriptor_) return *descriptor_;
  boost::asio::posix::stream_descriptor opened(io_);
  const int fd = ::timerfd_create(CLOCK_BOOTTIME, TFD_NONBLOCK | TFD_CLOEXEC);
  if (fd < 0)
    throw boost::system::system_error(errno, boost::system::system_category(), "timerfd_create");
  opened.assign(fd);
  return descriptor_.emplace(std::move(opened));
}

void WakeTimer::set(std::optional<SteadyTime> due) {
  if (due == due_) return;
  due_ = due;
  if (!due) return arm(0);
  // The timeout is relative because a Clock may have any origin. It is set again if the machine
  // was suspended between reading the clock and setting it.
  SteadyTime now;
  do {
    now = clock_.steady_now();
    arm(std::max<int64_t>(due->ns - now.ns, 1));
  } while (clock_.steady_now().ns - now.ns > kWakeSecondNs);
  if (reading_) return;
  reading_ = true;
  descriptor().async_read_some(
      boost::asio::buffer(&expirations_, sizeof expirations_),
      shard_handler([this](const boost::system::error_code& error, size_t) {
        if (error == boost::asio::error::operation_aborted) return;
        reading_ = false;
        due_.reset();
      }));
}

void WakeTimer::arm(int64_t in_ns) {
  itimerspec timeout{};
  timeout.it_value = {in_ns / kWakeSecondNs, in_ns % kWakeSecondNs};
  // This call fails only for a bad descriptor or a malformed time.
  (void)::timerfd_settime(descriptor().native_handle(), 0, &timeout, nullptr);
}

}  // namespace tarry
