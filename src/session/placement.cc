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
  if (now < reviewed_at_.plus_ms(kReviewMs) || c.waits_ > 0) return;
  // With this lead, the favourite has at least twice the messages of any other shard.
  const Shard& wanted = 2 * lead_ >= messages_ ? *favourite_ : c.shard();
  const auto messages = static_cast<uint64_t>(std::exchange(messages_, 0));
  lead_ = 0;
  const uint64_t calls = c.receives_ + c.sends_ - calls_;
  const uint64_t bytes = c.bytes_in_ + c.outbound().sent() - bytes_;
  const bool first = calls_ == 0;
  calls_ += calls;
  bytes_ += bytes;
  const int64_t passed_ns = now.ns - std::exchange(reviewed_at_, now).ns;
  ShardLoads* loads = c.settings_.shard_loads;
  if (loads == nullptr || first || now < stays_until_) return;
  if (!c.peer_.tls && bytes / messages >= kBulkyBytes) return move_to(loads->home_of(wanted));
  const uint64_t cost_ns =
      calls * kSocketCallNs + bytes / kSocketBytesPerNs + messages * kMessageNs;
  move_to(loads->choose(c.shard(), wanted,
                        static_cast<double>(cost_ns) / static_cast<double>(passed_ns)));
}

void Placement::move_to(ConnectionHome& to) {
  ConnectionImpl& c = connection_;
  // An answer of the vhost, such as delete-ok, is not held and would overtake deliveries that are.
  if (&to == c.home_ || c.state_ != ConnectionImpl::State::running || c.waits_ > 0) return;
  stay_ms_ = std::clamp(2 * stay_ms_, kStayMsMin, kStayMsMax);
  stays_until_ = c.shard().steady_now().plus_ms(stay_ms_);
  c.begin_wait();
  c.update_reading();
  c.home_->hold_answers(c.id_, [home = c.home_, id = c.id_, &to] {
    if (ConnectionImpl* connection = ConnectionImpl::find(*home, id))
      connection->placement_.leave(to);
  });
}

/// No answer of a queue is on its way now. A connection that waits for anything else stays.
void Placement::leave(ConnectionHome& to) {
  ConnectionImpl& c = connection_;
  const bool settled = c.state_ == ConnectionImpl::State::running && c.waits_ == 1 &&
                       c.self_.use_count() == 1 && !c.stopped_ && !c.peer_lost_ &&
                       !(c.body_sender_ && c.body_sender_->is_reading());
  if (!settled || !c.port_.leave_shard()) return resume();
  c.leave_turn();
  c.home_->remove_sink(c.id_);
  c.home_->follow_commands(to, [this, &to, timers = take_timers()] { arrive(to, timers); });
}

Placement::Timers Placement::take_timers() {
  ConnectionImpl& c = connection_;
  Timers taken;
  const auto take = [&taken](Timer* timer) {
    if (timer == nullptr || !timer->scheduled()) return;
    taken.emplace_back(timer, timer->due());
    timer->cancel();
  };
  for (Timer* timer :
       {&c.heartbeat_, &c.timeouts_, &c.get_timer_, &c.reader_timer_, &c.blocked_timer_})
    take(timer);
  for (const uint16_t number : c.channels_.numbers()) take(c.channel(number)->stall_timer_.get());
  return taken;
}

void Placement::arrive(ConnectionHome& at, const Timers& timers) {
  ConnectionImpl& c = connection_;
  log_for("session")->debug("{}: moved from worker {} to worker {}", c.name_, c.shard().id().value,
                            at.shard().id().value);
  if (c.list_ != nullptr) c.list_->moves.fetch_add(1, std::memory_order_relaxed);
  c.home_ = &at;
  c.affine_ = ShardAffine(at.shard());
  c.held_up_ = false;  // It waited for room on the other shard.
  at.add_sink(c.id_, c);
  for (const auto& [timer, due] : timers) at.shard().timers().schedule(*timer, due);
  c.port_.join_shard(at.shard());
  c.flush_later();
  resume();
}

void Placement::resume() {
  connection_.home_->claim_answers(connection_.id_);
  connection_.end_wait();
}

}  // namespace tarry
