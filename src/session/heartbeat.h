#pragma once

#include "session/connection_timers.h"

namespace tarry {

/// Sends a heartbeat if nothing was sent for half an interval, and cuts a peer that was silent for
/// two intervals while the connection was read (AMQP 0-9-1, 4.2.7).
class Heartbeat {
 public:
  explicit Heartbeat(ConnectionImpl& connection) : connection_(connection) {}

  void start(uint16_t interval_s);  // 0: the client wants none
  void stop() { timer_.cancel(); }
  void note_heard(SteadyTime now) { last_heard_ = now; }
  uint16_t interval_s() const { return interval_s_; }

 private:
  void beat();

  ConnectionImpl& connection_;
  uint16_t interval_s_ = 0;
  SteadyTime last_beat_, last_heard_;
  uint64_t sent_at_last_beat_ = 0;
  ConnectionTimer timer_{connection_, [this] { beat(); }};
};

}  // namespace tarry
