#include <algorithm>
#include <utility>

#include "storage/due/due_index_impl.h"
#include "tarrymq/runtime/invariant.h"

// Entries that are stored elsewhere and are read when they come due.

namespace tarry {
namespace {

constexpr uint64_t kColdAheadMs = 1000;
// Of one read, which costs a look at all that is stored with what is read: not few, and with many
// overlapping ones not so many that they leave memory for the table at once.
constexpr size_t kColdReadMin = 4096, kColdReadMax = 64 * 1024;
// Worth to be made cold: so many at once of a segment (fewer if the budget is tiny), and not due
// soon.
constexpr size_t kColdKeepMin = kDuePageCount / 4;
constexpr uint64_t kColdKeepAheadMs = 3000;
// More than a segment has ordinals.
constexpr uint64_t kColdRanksMax = uint64_t{1} << 22;

}  // namespace

void DueIndexImpl::add_cold(ColdEntries entries) {
  if (entries.count == 0) return;
  last_due_ms_ = size_ == 0 ? entries.last_due_ms : std::max(last_due_ms_, entries.last_due_ms);
  size_ += entries.count;
  const uint64_t base = std::exchange(sequence_, sequence_ + entries.ranks);
  cold_min_ms_ = std::min(cold_min_ms_, entries.first_due_ms);
  cold_.push_back({std::move(entries), ++cold_id_, base, false});
  tend_cold(now_ms());
}

/// Entries of one delay that leave memory lie together in their segments, and come due together:
/// they need no place in the table. `items` are in any order; what is kept is taken out of them.
void DueIndexImpl::keep_cold(std::vector<DueItem>& items) {
  // A scan that waits for cold entries would read them again and again.
  if (!keeper_ || !after_cold_.empty()) return;
  std::vector<DueItem> rest;
  for (size_t at = 0, end; at < items.size(); at = end) {
    end = at + 1;
    while (end < items.size() && items[end].segment == items[at].segment &&
           items[end].lane == items[at].lane && items[end].stored()) {
      ++end;
    }
    const std::span<const DueItem> group(items.data() + at, end - at);
    if (!keep_group(group)) rest.insert(rest.end(), group.begin(), group.end());
  }
  core_->count(static_cast<int64_t>(rest.size()) - static_cast<int64_t>(items.size()));
  items = std::move(rest);
}

bool DueIndexImpl::keep_group(std::span<const DueItem> group) {
  const size_t least = std::clamp<size_t>(core_->budget() / 64, 1, kColdKeepMin);
  if (group.size() < least || !group[0].stored()) return false;
  uint64_t first_ms = UINT64_MAX, last_ms = 0;
  for (const DueItem& item : group) {
    first_ms = std::min(first_ms, item.due_ms);
    last_ms = std::max(last_ms, item.due_ms);
  }
  if (first_ms < now_ms() + kColdKeepAheadMs) return false;
  if (first_ms <= scanned_last_ms_ && last_ms >= scanned_first_ms_) return false;
  const uint8_t lane = group[0].lane;
  const uint32_t segment = group[0].segment;
  auto at = std::find_if(cold_.begin(), cold_.end(), [&](const Cold& cold) {
    return cold.kept && cold.entries.segment == segment && cold.entries.lane == lane;
  });
  // While it is being read nothing is added to it.
  if (at != cold_.end() && at->id == reading_cold_) return false;
  std::vector<DueEntry> entries;
  entries.reserve(group.size());
  for (const DueItem& item : group) entries.push_back(item.unpack());
  ColdReader reader = keeper_(lane, segment, entries);
  if (!reader) return false;
  if (at == cold_.end()) {
    const uint64_t base = std::exchange(sequence_, sequence_ + kColdRanksMax);
    cold_.push_back({{}, 0, base, true});
    at = std::prev(cold_.end());
    at->entries.read = std::move(reader);
    at->entries.first_due_ms = UINT64_MAX;
    at->entries.lane = lane;
    at->entries.segment = segment;
  }
  at->id = ++cold_id_;
  at->entries.count += group.size();
  at->entries.first_due_ms = std::min(at->entries.first_due_ms, first_ms);
  at->entries.last_due_ms = std::max(at->entries.last_due_ms, last_ms);
  cold_min_ms_ = std::min(cold_min_ms_, first_ms);
  tend_cold(now_ms());
  return true;
}

/// Reads ahead what comes due, as long as nothing that is in memory comes before it: what nobody
/// takes costs no memory.
void DueIndexImpl::tend_cold(uint64_t now_ms) {
  if (cold_.empty() || reading_cold_ != 0) return;
  if (cold_min_ms_ > kColdAheadMs && cold_min_ms_ - kColdAheadMs > now_ms) {
    const uint64_t wait_ms = cold_min_ms_ - kColdAheadMs - now_ms;
    shard_.timers().schedule(
        cold_timer_,
        shard_.steady_now().plus_ms(static_cast<int64_t>(std::min<uint64_t>(wait_ms, UINT32_MAX))));
    return;
  }
  if (first_held_ms() < cold_min_ms_) return;  // taking that comes by here again
  read_cold(*std::min_element(cold_.begin(), cold_.end(), [](const Cold& a, const Cold& b) {
    return a.entries.first_due_ms < b.entries.first_due_ms;
  }));
}

void DueIndexImpl::read_cold(Cold& cold, const std::shared_ptr<DueChoice>& choice) {
  TARRY_INVARIANT(reading_cold_ == 0);
  reading_cold_ = cold.id;
  // What comes due together has to be in memory together.
  const auto meanwhile = std::count_if(cold_.begin(), cold_.end(), [&](const Cold& other) {
    return other.entries.first_due_ms <= cold.entries.last_due_ms;
  });
  const size_t share = core_->budget() / 2 / static_cast<size_t>(std::max<ptrdiff_t>(meanwhile, 1));
  const size_t least = std::clamp<size_t>(core_->budget() / 2, 16, kColdReadMin);
  cold.entries.read(
      std::clamp(share, least, kColdReadMax),
      choice ? choice->ordinals.at({cold.entries.lane, cold.entries.segment}) : std::vector<bool>(),
      [self = self_, id = cold.id, choice](ColdRead read) {
        if (choice) choice->cold_from_ms[id] = read.next_chosen_ms;
        if (*self) (*self)->cold_read(id, read);
      });
}

void DueIndexImpl::cold_read(uint64_t id, ColdRead& read) {
  if (reading_cold_ != id) return;  // cleared meanwhile
  reading_cold_ = 0;
  const auto at = std::ranges::find(cold_, id, &Cold::id);
  // Some may have vanished with where they were stored.
  size_ -= at->entries.count - read.entries.size() - read.left;
  const uint64_t first_sequence = at->sequence_base + 1;
  at->entries.count = read.left;
  at->entries.first_due_ms = read.next_due_ms;
  if (read.left == 0) cold_.erase(at);
  find_cold_min();
  for (const ColdRead::One& one : read.entries) {
    add_to_memory(DueItem::pack(one.entry, first_sequence + one.rank));
    count_change(1);
  }
  tend_cold(now_ms());
  for (const auto& task : std::exchange(after_cold_, {})) task();
  if (std::exchange(wake_wanted_, false) && waker_) waker_();
}

void DueIndexImpl::find_cold_min() {
  cold_min_ms_ = UINT64_MAX;
  for (const Cold& cold : cold_) cold_min_ms_ = std::min(cold_min_ms_, cold.entries.first_due_ms);
}

void DueIndexImpl::end_cold() {
  cold_.clear();
  cold_min_ms_ = UINT64_MAX;
  reading_cold_ = 0;
  cold_timer_.cancel();
  for (auto& task : std::exchange(after_cold_, {})) shard_.post(std::move(task));
}

// -- Scanning

/// Returns the first of those that may have chosen entries at or behind `from`, or null, and the
/// earliest time at which one of its chosen entries can be due.
std::pair<DueIndexImpl::Cold*, uint64_t> DueIndexImpl::cold_at(DueKey from,
                                                               const DueChoice* choice) {
  std::pair<Cold*, uint64_t> first{};
  for (Cold& cold : cold_) {
    if (cold.entries.last_due_ms < from.due_ms) continue;
    uint64_t first_ms = cold.entries.first_due_ms;
    if (choice) {
      if (!choice->ordinals.contains({cold.entries.lane, cold.entries.segment})) continue;
      if (const auto known = choice->cold_from_ms.find(cold.id);
          known != choice->cold_from_ms.end()) {
        if (known->second == UINT64_MAX) continue;
        first_ms = std::max(first_ms, known->second);
      }
    }
    if (!first.first || first_ms < first.second) first = {&cold, first_ms};
  }
  return first;
}

/// Reads the cold entries that come before the end of what was found, until none is missing.
void DueIndexImpl::scan_with_cold(DueKey from, size_t skip, size_t count, Scanned done,
                                  const std::shared_ptr<DueChoice>& choice) {
  // Cold entries that reach memory while the table is being read are in neither result.
  const auto [before, before_ms] = cold_at(from, choice.get());
  const auto was_cold_ms = before ? std::optional(before_ms) : std::nullopt;
  scan_held(from, 0, skip + count,
            [this, from, skip, count, choice, was_cold_ms, done = std::move(done)](
                std::vector<DueFound> found, bool whole) mutable {
              const bool full = found.size() == skip + count;
              const uint64_t last_ms = found.empty() ? 0 : found.back().entry.due_ms;
              const auto is_missed = [&](uint64_t due_ms) {
                return whole && (!full || due_ms <= last_ms);
              };
              if (const auto [cold, ms] = cold_at(from, choice.get()); cold && is_missed(ms)) {
                after_cold_.push_back(
                    [self = self_, from, skip, count, choice, done = std::move(done)] {
                      if (*self) (*self)->scan_with_cold(from, skip, count, done, choice);
                    });
                if (reading_cold_ == 0) read_cold(*cold, choice);
                return;
              }
              if (was_cold_ms && is_missed(*was_cold_ms))
                return scan_with_cold(from, skip, count, std::move(done), choice);
              const auto skipped = static_cast<ptrdiff_t>(std::min(skip, found.size()));
              found.erase(found.begin(), found.begin() + skipped);
              done(std::move(found), whole);
            });
}

}  // namespace tarry
