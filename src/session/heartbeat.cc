#include "session/connection_impl.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

void Heartbeat::start(uint16_t interval_s) {
  interval_s_ = interval_s;
  if (interval_s_ == 0) return;
  last_beat_ = last_heard_ = connection_.shard().steady_now();
  sent_at_last_beat_ = connection_.outbound().appended();
  timer_.schedule_in(int64_t{interval_s_} * 500);
}

void Heartbeat::beat() {
  const SteadyTime now = connection_.shard().steady_now();
  // A timer this late means that the machine was suspended, which is not the peer's silence.
  const bool slept = now > last_beat_.plus_ms(interval_s_ * 1'000);
  last_beat_ = now;
  if (!connection_.reading() || slept) last_heard_ = now;
  if (now >= last_heard_.plus_ms(interval_s_ * 2'000)) {
    log_for("session")->warn(
        "{}: connection closed: missed heartbeats, nothing received for {} s (heartbeat is {} s)",
        connection_.name(), (now.ns - last_heard_.ns) / 1'000'000'000, interval_s_);
    return connection_.port().abort();
  }
  OutboundBuffer& out = connection_.outbound();
  // Bytes that the socket does not take are no reason to add more: the peer will hear them first.
  if (out.appended() == sent_at_last_beat_ && out.unsent_bytes() == 0) {
    append_heartbeat(out);
    connection_.flush_later();
  }
  sent_at_last_beat_ = out.appended();
  timer_.schedule_in(int64_t{interval_s_} * 500);
}

}  // namespace tarry
