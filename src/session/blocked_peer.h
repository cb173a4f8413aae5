#pragma once

#include <optional>
#include <string>

#include "session/connection_timers.h"

namespace tarry {

/// What an alarm does to one connection. A client that has published is told of it, and one that
/// publishes while it is on is no longer read. One that only consumes is not held up.
class BlockedPeer {
 public:
  explicit BlockedPeer(ConnectionImpl& connection) : connection_(connection) {}

  void set_alarm(bool on, std::string reason);
  /// Returns false during an alarm. The publish then stays unread until the alarm is over.
  bool admit_publish() {
    publisher_ = true;
    if (!alarm_) [[likely]]
      return true;
    set_stopped(true);
    tell();
    return false;
  }
  bool has_published() const { return publisher_; }
  bool alarm_is_on() const { return alarm_.has_value(); }
  bool stopped() const { return stopped_; }
  /// Closes the connection if an alarm has stopped it, because a new client needs its place.
  void give_up_place();

 private:
  static constexpr int64_t kCheckMs = 1'000;

  void set_stopped(bool stopped);
  void tell();
  void check();

  ConnectionImpl& connection_;
  std::optional<std::string> alarm_;  // its reason
  bool publisher_ = false, told_ = false, stopped_ = false;
  SteadyTime next_probe_;
  ConnectionTimer timer_{connection_, [this] { check(); }};
};

}  // namespace tarry
