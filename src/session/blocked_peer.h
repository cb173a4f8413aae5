#pragma once

#include <optional>
#include <string>

#include "session/connection_timers.h"

namespace tarry {

/// What an alarm does to one connection. A client that has published is told of it, and one that
/// publishes while it is on is no longer read. One that only consumes is not held up. If the
/// client departs meanwhile, its connection stays until its input has been read.
class BlockedPeer {
 public:
  explicit BlockedPeer(ConnectionImpl& connection) : connection_(connection) {}

  void set_alarm(bool on, std::string reason);
  /// Returns false during an alarm. The publish then stays unread until the alarm is over.
  bool admit_publish() {
    publisher_ = true;
    if (!alarm_ || ignores_alarms_) [[likely]]
      return true;
    set_stopped(true);
    tell();
    return false;
  }
  bool has_published() const { return publisher_; }
  bool alarm_is_on() const { return alarm_.has_value(); }
  bool stopped() const { return stopped_; }
  void ignore_alarms(bool on);
  void note_departure();
  /// True once the client is known to be gone. It gets no deliveries, and may settle any tag.
  bool departed() const { return departed_; }
  /// Closes the connection if an alarm holds it up, because a new client needs its place.
  void give_up_place();

 private:
  static constexpr int64_t kCheckMs = 1'000;

  void set_stopped(bool stopped);
  bool may_give_up_place() const { return stopped_ || (departed_ && alarm_); }
  void offer_place();
  void tell();
  void check();
  void give_back_what_it_holds();

  ConnectionImpl& connection_;
  std::optional<std::string> alarm_;  // its reason
  bool publisher_ = false, told_ = false, stopped_ = false, ignores_alarms_ = false;
  bool departed_ = false;
  SteadyTime next_probe_;
  ConnectionTimer timer_{connection_, [this] { check(); }};
};

}  // namespace tarry
