#include <utility>

#include "session/channel_ending.h"
#include "session/connection_impl.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

void BlockedPeer::set_stopped(bool stopped) {
  if (std::exchange(stopped_, stopped) != stopped || departed_) offer_place();
}

void BlockedPeer::offer_place() {
  connection_.list().note_stopped(connection_.id(),
                                  may_give_up_place() ? &connection_.home() : nullptr);
}

void BlockedPeer::ignore_alarms(bool on) {
  ignores_alarms_ = on;
  if (!on) return;
  set_stopped(false);
  connection_.update_reading();
}

void BlockedPeer::note_departure() {
  // The input may hold acknowledgements, so it gets a moment before the deliveries go back.
  constexpr int64_t kLastInputMs = 500;
  departed_ = true;
  connection_.list().note_departed(connection_.id());
  offer_place();
  timer_.schedule_in(stopped_ ? 0 : kLastInputMs);
}

/// Others must not wait for these until the rest of the input can be read.
void BlockedPeer::give_back_what_it_holds() {
  if (connection_.committing() || connection_.has_jobs()) return timer_.schedule_in(kCheckMs);
  std::vector<Channel*> channels;
  for (const uint16_t number : connection_.channel_numbers())
    channels.push_back(connection_.channel(number));
  connection_.start_job(ChannelEnding::of_departed_client(connection_, std::move(channels)));
  connection_.after_jobs([this] { connection_.vhost().connection_closed(connection_.id()); });
}

void BlockedPeer::set_alarm(bool on, std::string reason) {
  if (!connection_.running() || on == alarm_.has_value()) return;
  if (on) {
    alarm_ = std::move(reason);
    if (departed_) offer_place();
    if (publisher_) tell();
    return;
  }
  alarm_.reset();
  set_stopped(false);
  if (std::exchange(told_, false)) {
    connection_.figures().state.store(ConnectionState::running, std::memory_order_relaxed);
    if (connection_.client_takes_blocked()) connection_.send(0, method::ConnectionUnblocked{});
  }
  connection_.update_reading();
}

void BlockedPeer::tell() {
  if (std::exchange(told_, true)) return;
  connection_.figures().state.store(ConnectionState::blocked, std::memory_order_relaxed);
  if (connection_.client_takes_blocked()) connection_.send(0, method::ConnectionBlocked{*alarm_});
  if (!departed_) timer_.schedule_in(kCheckMs);
}

/// A publisher that an alarm has stopped is not read, so reading cannot show that it is gone. This
/// finds that out in other ways (docs/troubleshooting.md).
void BlockedPeer::check() {
  constexpr int64_t kProbeMs = 3'000, kRareProbeMs = 65'000, kSilenceMs = 20'000;
  if (!connection_.running()) return;
  if (departed_) return give_back_what_it_holds();
  if (!told_) return;
  OutboundPort& port = connection_.port();
  const int64_t heartbeat_s = connection_.figures().info.heartbeat_s;
  // A connection that is still read reaches its end by itself and loses nothing.
  const bool closed = stopped_ && port.closed_by_peer();
  if (closed || port.unanswered_ms() >= (heartbeat_s ? heartbeat_s * 2'000 : kSilenceMs)) {
    log_for("session")->info("{}: the client {} during an alarm", connection_.name(),
                             closed ? "closed the connection" : "became unreachable");
    return port.hang_up();
  }
  // A FIN cannot pass a full window, but a closed socket answers any data with a reset. Clients
  // that did not ask for heartbeats must ignore them (AMQP 0-9-1, 4.2.7).
  const SteadyTime now = connection_.shard().steady_now();
  if (now >= next_probe_ && connection_.outbound().unsent_bytes() == 0) {
    // A client that is told nothing has only its read timeout, which each probe starts anew.
    next_probe_ =
        now.plus_ms(heartbeat_s || connection_.client_takes_blocked() ? kProbeMs : kRareProbeMs);
    append_heartbeat(connection_.outbound());
    connection_.flush_later();
  }
  timer_.schedule_in(kCheckMs);
}

void BlockedPeer::give_up_place() {
  if (!connection_.running() || !may_give_up_place()) return;
  count_limit_hit(Limit::connections);
  connection_.close_now(
      reply::connection_forced,
      "connections_max was reached during an alarm, so this blocked publisher was closed to "
      "admit a new client, and its unread publishes are lost");
}

}  // namespace tarry
