#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <cstdint>
#include <optional>

#include "tarrymq/runtime/clock.h"

namespace tarry {

/// Ends an io_context's wait at a given time. Asio's own timers stand still while the machine is
/// suspended. This one counts that time, and fires on resume if it is overdue.
class WakeTimer {
 public:
  /// Throws boost::system::system_error if no descriptor is left, as Asio's timers do.
  WakeTimer(boost::asio::io_context& io, const Clock& clock);

  /// Replaces the time to wake at. Setting the same time again makes no system call.
  void set(std::optional<SteadyTime> due);
  void cancel() {
    if (descriptor_) descriptor_->cancel();
  }

 private:
  boost::asio::posix::stream_descriptor& descriptor();  // opens it if necessary
  void arm(int64_t in_ns);  // 0 disarms

  boost::asio::io_context& io_;
  const Clock& clock_;
  std::optional<boost::asio::posix::stream_descriptor> descriptor_;
  std::optional<SteadyTime> due_;
  uint64_t expirations_ = 0;
  bool reading_ = false;
};

}  // namespace tarry
