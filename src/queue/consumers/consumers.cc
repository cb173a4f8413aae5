#include "queue/consumers/consumers.h"

#include <algorithm>
#include <utility>

#include "tarrymq/runtime/invariant.h"

namespace tarry {

uint32_t Consumer::capacity() const {
  if (paused || !active || travelling_bytes >= kTravellingBytesMax) return 0;
  const uint32_t most = std::min(room_in_prefetch(), allowance);
  return request.channel_limited ? std::min(most, credit) : most;
}

ConsumerInfo Consumer::info() const {
  return {request.consumer,        request.tag,      request.description,
          request.from.connection, request.channel,  request.no_ack,
          request.exclusive,       active,           false,
          request.priority,        request.prefetch, request.arguments};
}

bool Consumer::would_take() const {
  return !paused && active && allowance > 0 && room_in_prefetch() > 0;
}

bool Consumer::has_room() const {
  if (!request.channel_limited || credit > 0) return would_take();
  const auto& shared = request.shared_prefetch;
  return would_take() && shared && shared->has_room(request.no_ack ? 0 : held());
}

Consumer& Consumers::add(ConsumeRequest request) {
  TARRY_INVARIANT(!by_id_.contains(request.consumer));
  const bool active = !single_active_ || (all_.empty() && !leavers_.contains(chosen_));
  Consumer& consumer = all_.emplace_back();
  consumer.request = std::move(request);
  consumer.serial = ++added_count_;
  consumer.active = active;
  if (!active) standby_.insert(consumer);
  if (active && single_active_) chosen_ = consumer.id();
  if (consumer.request.channel_limited) ++channel_limited_count_;
  by_id_[consumer.id()] = std::prev(all_.end());
  refresh(consumer);
  review_active();
  return consumer;
}

Consumer* Consumers::find(ConsumerId id) {
  if (!all_.empty() && all_.front().id() == id) return &all_.front();
  auto it = by_id_.find(id);
  return it == by_id_.end() ? nullptr : &*it->second;
}

void Consumers::remove(ConsumerId id) {
  auto it = by_id_.find(id);
  if (it == by_id_.end()) return;
  const auto consumer = it->second;
  unlist(*consumer);
  if (consumer->request.channel_limited) --channel_limited_count_;
  const uint32_t outstanding = consumer->outstanding;
  if (outstanding > 0)
    leavers_.get()[id] = {std::move(consumer->request.name), std::move(consumer->request.tag),
                          consumer->request.channel, outstanding, std::move(consumer->workload)};
  by_id_.erase(it);
  all_.erase(consumer);
  if (!single_active_) return;
  if (id != chosen_) return review_active();
  if (outstanding == 0) choose_active();
}

std::list<Consumer> Consumers::take_all() {
  by_id_.clear();
  rings_.clear();
  standby_.clear();
  needy_.clear();
  held_up_.clear();
  able_holders_.clear();
  unable_holders_.clear();
  channel_limited_count_ = 0;
  return std::exchange(all_, {});
}

void Consumers::settled_after_leaving(ConsumerId id, uint32_t count) {
  if (!leavers_.contains(id)) return;
  uint32_t& unsettled = leavers_.get()[id].unsettled;
  unsettled -= std::min(unsettled, count);
  if (unsettled > 0) return;
  leavers_.get().erase(id);
  if (leavers_.empty()) leavers_.clear();
  if (single_active_ && chosen_ == id) choose_active();
}

void Consumers::set_overdue(ConsumerId id, OverdueTags tags) {
  Consumer* consumer = find(id);
  if (!consumer) return;
  // Its rank may change, so it leaves everything that is ordered by that.
  const bool stands_by = consumer->on_standby.is_linked();
  consumer->on_standby.unlink();
  consumer->in_need_of_credit.unlink();
  unlist(*consumer);
  consumer->overdue = tags;
  if (stands_by) standby_.insert(*consumer);
  refresh(*consumer);
  review_active();
}

std::string_view Consumers::name_of(ConsumerId id) {
  if (id == ConsumerId{}) return "basic.get";
  if (const Consumer* consumer = find(id)) return consumer->request.name;
  return leavers_.contains(id) ? std::string_view(leavers_.get()[id].name) : std::string_view();
}

Workload* Consumers::other_workload(ConsumerId id) {
  if (id != ConsumerId{}) return leavers_.contains(id) ? &leavers_.get()[id].workload : nullptr;
  if (!gets_) gets_ = std::make_unique<Workload>(UINT64_MAX);  // A get waits in no buffer.
  return gets_.get();
}

std::optional<MessageHolder> Consumers::holder_of(uint8_t lane, const Position& position) const {
  std::optional<MessageHolder> found;
  const auto look = [&](const Workload& workload, const auto& who) {
    if (const auto* entry = found ? nullptr : workload.find(lane, position))
      found = {who.name, who.tag, entry->connection, who.channel, entry->since_ms};
  };
  for (const Consumer& consumer : all_) look(consumer.workload, consumer.request);
  for (const auto& [id, leaver] : leavers_.view()) look(leaver.workload, leaver);
  if (const auto* entry = gets_ ? gets_->find(lane, position) : nullptr)
    found = {"basic.get", "", entry->connection, 0, entry->since_ms};
  return found;
}

HeldMessages Consumers::held_by(ConnectionId connection) const {
  HeldMessages held;
  for (const Consumer& consumer : all_) {
    if (consumer.request.from.connection == connection) consumer.workload.collect(connection, held);
  }
  for (const auto& [id, leaver] : leavers_.view()) leaver.workload.collect(connection, held);
  if (gets_) gets_->collect(connection, held);
  return held;
}

Consumers::Ages Consumers::ages() const {
  Ages ages;
  const auto look = [&](const Workload& workload, uint64_t busy_since_ms, std::string_view name) {
    ages.oldest_ms = std::min(ages.oldest_ms, workload.oldest_ms());
    ages.buffered_since_ms = std::min(ages.buffered_since_ms, workload.buffered_since_ms());
    if (busy_since_ms >= ages.busy_since_ms) return;
    ages.busy_since_ms = busy_since_ms;
    ages.busiest = name;
  };
  for (const Consumer& consumer : all_) {
    const Workload& workload = consumer.workload;
    look(workload, workload.busy_since_ms(), consumer.request.name);
    // Deadlines have taken its deliveries away, but it gets no others until it answers.
    if (consumer.overdue.hung && consumer.room_in_prefetch() == 0)
      look(workload, workload.changed_ms(), consumer.request.name);
  }
  for (const auto& [id, leaver] : leavers_.view())
    look(leaver.workload, leaver.workload.busy_since_ms(), leaver.name);
  if (gets_) look(*gets_, gets_->busy_since_ms(), "");
  return ages;
}

void Consumers::choose_active() {
  if (standby_.empty()) return;
  Consumer& best = *standby_.begin();
  best.on_standby.unlink();
  best.active = true;
  chosen_ = best.id();
  refresh(best);
}

/// An outranked consumer gets nothing more, and hands over when it has settled what it holds.
void Consumers::review_active() {
  Consumer* current = single_active_ ? find(chosen_) : nullptr;
  if (!current) return;
  current->active = standby_.empty() || !(preemptive_ || current->overdue.hung) ||
                    !HigherPriority()(*standby_.begin(), *current);
  refresh(*current);
}

void Consumers::rotate(Consumer& consumer) {
  auto it = rings_.find(consumer.rank());
  if (it != rings_.end() && it->second == &consumer) it->second = consumer.ring.next;
}

void Consumers::refresh(Consumer& consumer) {
  if (consumer.capacity() > 0) {
    enlist(consumer);
  } else {
    set_aside(consumer);
  }
  if (consumer.request.channel_limited) sort_by_credit(consumer);
  if (consumer.active || consumer.outstanding > 0 || consumer.id() != chosen_) return;
  standby_.insert_before(standby_.lower_bound(consumer),
                         consumer);  // It is the oldest of its rank.
  choose_active();
}

void Consumers::set_aside(Consumer& consumer) {
  unlist(consumer);
  consumer.held_up.unlink();
  consumer.found_full = false;
  if (consumer.would_take()) held_up_.push_front(consumer);
}

/// A full channel may get room through another queue, so some of those are looked at again.
bool Consumers::any_has_room() {
  constexpr size_t kLookedAtAgainMax = 32;
  for (size_t left = std::min(count(), kLookedAtAgainMax);
       !next() && !held_up_.empty() && left > 0;) {
    if (held_up_.front().has_room()) return true;
    left -= std::exchange(held_up_.front().found_full, true);
    held_up_.splice(held_up_.end(), held_up_, held_up_.begin());
  }
  return next() != nullptr;
}

void Consumers::sort_by_credit(Consumer& consumer) {
  const bool able = consumer.would_take();
  consumer.holding_credit.unlink();
  if (consumer.credit > 0) (able ? able_holders_ : unable_holders_).push_back(consumer);
  if (!able || consumer.credit > 0 || consumer.credit_wanted) {
    consumer.in_need_of_credit.unlink();
  } else if (!consumer.in_need_of_credit.is_linked()) {
    needy_.insert(consumer);
  }
}

Consumer* Consumers::next_with_spare_credit(bool queue_has_ready) {
  if (!unable_holders_.empty()) return &unable_holders_.front();
  return queue_has_ready || able_holders_.empty() ? nullptr : &able_holders_.front();
}

void Consumers::set_channel_limited(Consumer& consumer, bool limited) {
  if (consumer.request.channel_limited == limited) return;
  consumer.request.channel_limited = limited;
  consumer.credit = 0;
  consumer.credit_wanted = false;
  consumer.holding_credit.unlink();
  consumer.in_need_of_credit.unlink();
  limited ? ++channel_limited_count_ : --channel_limited_count_;
  refresh(consumer);
}

void Consumers::await_room(RoomWaiter waiter) {
  if (!room_waiters_) room_waiters_ = std::make_unique<std::vector<RoomWaiter>>();
  std::erase_if(*room_waiters_, [](const RoomWaiter& other) { return other.expired(); });
  room_waiters_->push_back(std::move(waiter));
}

/// A channel does not say how much credit it has left, so a consumer that has not asked for any
/// counts as room for one message.
void Consumers::report_room(uint64_t most) {
  const auto counts = [](const Consumer* best) { return best && best->request.priority >= 0; };
  if (!all_.empty() && !(most > 0 && (counts(next()) || counts(next_in_need_of_credit())))) return;
  uint64_t room = 0;
  for (auto it = all_.begin(); it != all_.end() && room < UINT16_MAX; ++it) {
    if (counts(&*it)) room += it->in_need_of_credit.is_linked() ? 1 : it->capacity();
  }
  const auto waiters = std::move(room_waiters_);
  const uint64_t each = (std::min(room, most) + waiters->size() - 1) / waiters->size();
  for (const RoomWaiter& waiter : *waiters) {
    if (const auto tell = waiter.lock()) (*tell)(static_cast<uint32_t>(each));
  }
}

std::vector<ConsumerInfo> Consumers::infos() const {
  std::vector<ConsumerInfo> infos;
  infos.reserve(all_.size());
  for (const Consumer& consumer : all_) {
    ConsumerInfo& info = infos.emplace_back(consumer.info());
    info.single_active = single_active_ && consumer.id() == chosen_;
    info.active |= info.single_active;
  }
  return infos;
}

void Consumers::enlist(Consumer& consumer) {
  if (consumer.ring.next) return;
  auto [it, first] = rings_.try_emplace(consumer.rank(), &consumer);
  if (first) {
    consumer.ring.next = consumer.ring.previous = &consumer;
    return;
  }
  Consumer* front = it->second;  // behind the last, which is before the front
  consumer.ring.next = front;
  consumer.ring.previous = front->ring.previous;
  front->ring.previous->ring.next = &consumer;
  front->ring.previous = &consumer;
}

void Consumers::unlist(Consumer& consumer) {
  if (!consumer.ring.next) return;
  auto it = rings_.find(consumer.rank());
  if (consumer.ring.next == &consumer) {
    rings_.erase(it);
  } else {
    if (it->second == &consumer) it->second = consumer.ring.next;
    consumer.ring.previous->ring.next = consumer.ring.next;
    consumer.ring.next->ring.previous = consumer.ring.previous;
  }
  consumer.ring.next = consumer.ring.previous = nullptr;
}

}  // namespace tarry
