#include "session/placement.h"

#include <algorithm>

#include "session/connection_impl.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/session/shard_loads.h"

namespace tarry {
namespace {

constexpr int64_t kReviewMs = 25;
// Each move, or attempt at one, doubles the time for which a connection stays where it is.
constexpr int64_t kStayMsMin = 100, kStayMsMax = 60'000;
// These estimate what a connection costs its shard. The next measurement corrects the error.
constexpr uint64_t kSocketCallNs = 5'000, kSocketBytesPerNs = 2, kMessageNs = 100;
// Handing such messages to another shard costs about as much as serving their socket does, so even
// a full shard gains nothing from it.
constexpr uint64_t kBulkyBytes = 16 << 10;

}  // namespace

void Placement::decide() {
  ConnectionImpl& c = connection_;
  const SteadyTime now = c.shard().steady_now();
  if (now < reviewed_at_.plus_ms(kReviewMs) || c.waits()) return;
  // With this lead, the favourite has at least twice the messages of any other shard.
  const Shard& wanted = 2 * lead_ >= messages_ ? *favourite_ : c.shard();
  const auto messages = static_cast<uint64_t>(std::exchange(messages_, 0));
  lead_ = 0;
  const uint64_t calls = c.figures().receives + c.figures().sends - calls_;
  const uint64_t bytes = c.figures().bytes_in + c.outbound().sent() - bytes_;
  const bool first = calls_ == 0;
  calls_ += calls;
  bytes_ += bytes;
  const int64_t passed_ns = now.ns - std::exchange(reviewed_at_, now).ns;
  ShardLoads* loads = c.settings().shard_loads;
  if (loads == nullptr || first || now < stays_until_) return;
  if (!c.figures().info.tls && bytes / messages >= kBulkyBytes)
    return move_to(loads->home_of(wanted));
  const uint64_t cost_ns =
      calls * kSocketCallNs + bytes / kSocketBytesPerNs + messages * kMessageNs;
  move_to(loads->choose(c.shard(), wanted,
                        static_cast<double>(cost_ns) / static_cast<double>(passed_ns)));
}

void Placement::move_to(ConnectionHome& to) {
  ConnectionImpl& c = connection_;
  // An answer of the vhost, such as delete-ok, is not held and would overtake deliveries that are.
  if (&to == &c.home() || !c.running() || c.waits()) return;
  stay_ms_ = std::clamp(2 * stay_ms_, kStayMsMin, kStayMsMax);
  stays_until_ = c.shard().steady_now().plus_ms(stay_ms_);
  c.begin_wait();
  c.update_reading();
  c.home().hold_answers(c.id(), [home = &c.home(), id = c.id(), &to] {
    if (ConnectionImpl* connection = ConnectionImpl::find(*home, id))
      connection->placement().leave(to);
  });
}

/// No answer of a queue is on its way now.
void Placement::leave(ConnectionHome& to) {
  if (!connection_.leave_shard()) return resume();
  connection_.home().follow_commands(to, [this, &to] {
    connection_.join_shard(to);
    resume();
  });
}

void Placement::resume() {
  connection_.home().claim_answers(connection_.id());
  connection_.end_wait();
}

// -- The connection's part

bool ConnectionImpl::leave_shard() {
  const bool settled =
      running() && waits_ == 1 && self_.use_count() == 1 && !blocked_.stopped() && !peer_lost_;
  if (!settled || !port_.leave_shard()) return false;
  leave_turn();
  home_->remove_sink(id_);
  timers_.remove_if([](const ConnectionTimer& timer) { return !timer.scheduled(); });
  for (ConnectionTimer& timer : timers_) timer.cancel();  // it remembers when it is due
  return true;
}

void ConnectionImpl::join_shard(ConnectionHome& home) {
  log_for("session")->debug("{}: moved from worker {} to worker {}", name_, shard().id().value,
                            home.shard().id().value);
  list_.moves.fetch_add(1, std::memory_order_relaxed);
  home_ = &home;
  affine_ = ShardAffine(shard());
  held_up_ = false;  // It waited for room on the other shard.
  home.add_sink(id_, *this);
  for (ConnectionTimer& timer : timers_) timer.schedule_at(timer.due());
  port_.join_shard(shard());
  flush_later();
}

}  // namespace tarry
