// A publisher that an alarm has stopped is not read, so reading cannot show that it is gone. This
// file finds that out in other ways (docs/troubleshooting.md).
#include <utility>

#include "session/connection_impl.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

void StoppedPublishers::add(ConnectionId id, ConnectionHome& home) {
  const std::lock_guard lock(mutex_);
  homes_.emplace(id, &home);
}

void StoppedPublishers::remove(ConnectionId id) {
  const std::lock_guard lock(mutex_);
  homes_.erase(id);
}

bool StoppedPublishers::close_one() {
  const std::lock_guard lock(mutex_);
  if (homes_.empty()) return false;
  const auto newest = homes_.rbegin();
  newest->second->shard().post([id = newest->first, home = newest->second] {
    if (auto* connection = ConnectionImpl::find(*home, id)) connection->give_up_place();
  });
  return true;
}

void ConnectionImpl::set_stopped(bool stopped) {
  StoppedPublishers* all = settings_.stopped_publishers;
  if (std::exchange(stopped_, stopped) == stopped || !all) return;
  stopped ? all->add(id_, *home_) : all->remove(id_);
}

void ConnectionImpl::watch_blocked_peer() {
  constexpr int64_t kCheckMs = 1'000;
  shard().timers().schedule(blocked_timer_, shard().steady_now().plus_ms(kCheckMs));
}

void ConnectionImpl::check_blocked_peer() {
  constexpr int64_t kProbeMs = 3'000, kRareProbeMs = 65'000, kSilenceMs = 20'000;
  if (state_ != State::running || !told_blocked_) return;
  // A connection that is still read reaches its end by itself and loses nothing.
  const bool closed = stopped_ && port_.closed_by_peer();
  if (closed || port_.unanswered_ms() >= (heartbeat_s_ ? heartbeat_s_ * 2'000 : kSilenceMs)) {
    log_for("session")->warn("{}: the client {} during an alarm; its unread publishes are dropped",
                             name_, closed ? "closed the connection" : "became unreachable");
    return port_.abort();
  }
  // A FIN cannot pass a full window, but a closed socket answers any data with a reset. Clients
  // that did not ask for heartbeats must ignore them (AMQP 0-9-1, 4.2.7).
  const SteadyTime now = shard().steady_now();
  if (now >= next_probe_ && port_.outbound().unsent_bytes() == 0) {
    // A client that is told nothing has only its read timeout, which each probe starts anew.
    next_probe_ = now.plus_ms(heartbeat_s_ || capability_blocked_ ? kProbeMs : kRareProbeMs);
    append_heartbeat(port_.outbound());
    flush_later();
  }
  watch_blocked_peer();
}

void ConnectionImpl::give_up_place() {
  if (state_ != State::running || !stopped_) return;
  count_limit_hit(Limit::connections);
  close_now(reply::connection_forced,
            "connections_max was reached during an alarm, so this blocked publisher was closed to "
            "admit a new client");
}

}  // namespace tarry
