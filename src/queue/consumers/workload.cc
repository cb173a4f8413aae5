#include "queue/consumers/workload.h"

#include <algorithm>
#include <bit>
#include <cstring>
#include <utility>

#include "queue/failures/frameworks.h"

namespace tarry {
namespace {

constexpr size_t kNearEntries = 32;

/// Calls `see` with the block and the bits of each part of a run.
template <class See>
void for_each_block(uint8_t lane, const Run& run, const See& see) {
  for (uint64_t id = message_id(lane, run.first), end = id + run.count; id < end;) {
    const uint64_t count = std::min(end - id, 64 - id % 64);
    see(id / 64, UINT64_MAX >> (64 - count) << id % 64);
    id += count;
  }
}

/// Takes the bits that the entry has, of which there must be some, and returns the others.
inline uint64_t take_bits(DeliveryList::Entry& entry, uint64_t bits, uint64_t now_ms,
                          DeliveryList::Taken& taken) {
  const uint64_t found = entry.bits & bits;
  const uint64_t count = (found & (found - 1)) == 0 ? 1 : std::popcount(found);
  entry.bits ^= found;
  taken.count += count;
  taken.held_ms += count * (now_ms - entry.since_ms);
  if (const uint64_t before = entry.bits & (found ^ (found - 1)))
    taken.older += std::popcount(before);
  return bits ^ found;
}

/// Looks for the beginning of an encoded field, which is much cheaper than parsing the headers.
bool has_encoded(const Delivery& delivery, std::string_view field) {
  const ByteSpan header = delivery.record.header;
  return !header.empty() &&
         ::memmem(header.data(), header.size(), field.data(), field.size()) != nullptr;
}

}  // namespace

inline void DeliveryList::add(const Entry& entry) {
  if (!entries_.empty()) {
    // A long list has coarser times, and so grows no faster than its channel's, which is bounded.
    const uint64_t same_ms = entries_.size() - head_ > kNearEntries ? 1000 : 0;
    Entry& last = entries_.back();
    if (last.block == entry.block && last.bits < entry.bits &&
        last.connection == entry.connection && entry.since_ms <= last.since_ms + same_ms) {
      last.bits |= entry.bits;
      return;
    }
  }
  entries_.emplace_back() = entry;
}

uint64_t DeliveryList::take_passed(uint64_t block, uint64_t bits, uint64_t now_ms, Taken& taken) {
  auto& [by_block, times_ms] = *passed_;
  for (auto [it, end] = by_block.equal_range(block); it != end;) {
    Entry& entry = it->second;
    if ((entry.bits & bits) != 0) {
      taken.older += entry.since_ms > *times_ms.begin();
      bits = take_bits(entry, bits, now_ms, taken);
    }
    if (entry.bits == 0) times_ms.erase(times_ms.find(entry.since_ms));
    it = entry.bits == 0 ? by_block.erase(it) : std::next(it);
  }
  if (bits != 0) taken.older += by_block.size();
  if (by_block.empty()) passed_.reset();
  return bits;
}

uint64_t DeliveryList::take(uint64_t block, uint64_t bits, uint64_t now_ms, Taken& taken) {
  taken.older = 0;
  if (passed_) [[unlikely]]
    bits = take_passed(block, bits, now_ms, taken);
  for (size_t i = head_; bits != 0 && i < entries_.size(); ++i) {
    if (i - head_ == kNearEntries) [[unlikely]] {
      if (!passed_) passed_ = std::make_unique<Passed>();
      const Entry& first = entries_[head_++];
      passed_->by_block.emplace(first.block, first);
      passed_->times_ms.insert(first.since_ms);
    }
    Entry& entry = entries_[i];
    if (entry.block != block || (entry.bits & bits) == 0) {
      taken.older += std::popcount(entry.bits);
      continue;
    }
    bits = take_bits(entry, bits, now_ms, taken);
    if (entry.bits == 0) std::move_backward(&entries_[head_++], &entry, &entry + 1);
  }
  if (head_ * 2 > entries_.size()) {
    entries_.erase(entries_.begin(),
                   entries_.begin() + static_cast<std::ptrdiff_t>(std::exchange(head_, 0)));
    if (entries_.capacity() > 8 * (entries_.size() + kNearEntries)) entries_.shrink_to_fit();
  }
  return bits;
}

const DeliveryList::Entry* DeliveryList::find(uint64_t block, uint64_t bits) const {
  for (const Entry& entry : std::span(entries_).subspan(head_)) {
    if (entry.block == block && (entry.bits & bits) != 0) return &entry;
  }
  if (!passed_) return nullptr;
  for (auto [it, end] = passed_->by_block.equal_range(block); it != end; ++it) {
    if ((it->second.bits & bits) != 0) return &it->second;
  }
  return nullptr;
}

void DeliveryList::collect(ConnectionId connection, HeldMessages& out) const {
  const auto see = [&](const Entry& entry) {
    if (entry.bits != 0 && entry.connection == connection) out.blocks[entry.block] |= entry.bits;
  };
  for (size_t i = head_; i < entries_.size(); ++i) see(entries_[i]);
  if (!passed_) return;
  for (const auto& [block, entry] : passed_->by_block) see(entry);
}

uint64_t DeliveryList::oldest_ms() const {
  if (passed_) return *passed_->times_ms.begin();
  return entries_.empty() ? UINT64_MAX : entries_[head_].since_ms;
}

inline void Workload::pass_time(uint64_t now_ms) {
  if (now_ms <= changed_ms_) return;
  open_work_ms_ += std::min(count_, at_once_) * (now_ms - std::exchange(changed_ms_, now_ms));
}

[[gnu::flatten]] void Workload::add_among_others(std::span<const Delivery> deliveries,
                                                 ConnectionId to, uint64_t now_ms, bool are_due) {
  // Each of Celery's tasks has this header, and it is a string in a scheduled one.
  const auto is_held = [](const Delivery& one) { return is_held_until_due(one.record); };
  if (changed_ms_ == 0 && (has_encoded(deliveries[0], "\3eta") || is_held(deliveries[0])))
    scheduled_ = std::make_unique<DeliveryList>();
  pass_time(now_ms);
  if (count_ == 0) {
    busy_since_ms_ = changed_ms_;
    open_work_ms_ = 0;
  }
  const bool may_wait = scheduled_ && (!are_due || is_held(deliveries[0]));
  while (!deliveries.empty()) {
    const Delivery& first = deliveries.front();
    const uint64_t reach =
        position_key(deliveries.back().position) - position_key(first.position) + 1;
    const auto count = static_cast<uint32_t>(reach == deliveries.size() && !may_wait ? reach : 1);
    const bool waits = may_wait && (has_encoded(first, "\3etaS") || is_held(first));
    for_each_block(first.lane, {first.position, count}, [&](uint64_t block, uint64_t bits) {
      (waits ? *scheduled_ : list_).add({block, bits, changed_ms_, to});
    });
    if (!waits) count_ += count;
    deliveries = deliveries.subspan(count);
  }
}

WorkDone Workload::settle_among_others(const SettleRun& settled, uint64_t now_ms) {
  alone_ = false;
  DeliveryList::Taken taken;
  now_ms = std::max(now_ms, changed_ms_);
  for_each_block(settled.lane, settled.run, [&](uint64_t block, uint64_t bits) {
    if (scheduled_) [[unlikely]] {
      DeliveryList::Taken untimed;
      bits = scheduled_->take(block, bits, now_ms, untimed);
    }
    if (bits != 0) list_.take(block, bits, now_ms, taken);
  });
  if (taken.count == 0) return {};
  at_once_ = std::max(at_once_, taken.older + 1);
  pass_time(now_ms);
  count_ -= taken.count;
  const uint64_t work_ms = std::min(open_work_ms_, taken.held_ms);
  open_work_ms_ -= work_ms;
  return {taken.count, work_ms,
          taken.older > 0 ? 0 : now_ms - std::exchange(busy_since_ms_, now_ms),
          taken.count == 1 ? taken.held_ms : taken.held_ms / taken.count};
}

const DeliveryList::Entry* Workload::find(uint8_t lane, const Position& position) const {
  const uint64_t id = message_id(lane, position), bit = uint64_t{1} << id % 64;
  const DeliveryList::Entry* entry = list_.find(id / 64, bit);
  return entry || !scheduled_ ? entry : scheduled_->find(id / 64, bit);
}

void Workload::collect(ConnectionId connection, HeldMessages& out) const {
  list_.collect(connection, out);
  if (scheduled_) scheduled_->collect(connection, out);
}

uint64_t Workload::oldest_ms() const {
  return std::min(list_.oldest_ms(), scheduled_ ? scheduled_->oldest_ms() : UINT64_MAX);
}

}  // namespace tarry
