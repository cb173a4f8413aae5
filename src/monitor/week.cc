#include "tarrymq/monitor/week.h"

#include <bit>
#include <cstring>
#include <string>
#include <tuple>
#include <utility>

#include "tarrymq/runtime/fair_share.h"
#include "tarrymq/runtime/text.h"

namespace tarry::monitor {
namespace {

constexpr uint64_t kSumBit = uint64_t{1} << 63;
constexpr uint64_t kSliceMinuteMs = 60'000, kSliceHourMs = 60 * kSliceMinuteMs;
constexpr std::string_view kSlicePrefix = "figures-";

/// A stored slice is this and its rows, as they are in memory (storage/FORMAT_ROCKSDB.md).
struct SliceHead {
  uint64_t begin_ms, end_ms, is_partial;
};
static_assert(std::endian::native == std::endian::little && sizeof(Week::Row) == 72);

std::string slice_name(uint64_t begin_ms) {
  return std::string(kSlicePrefix) + std::to_string(begin_ms);
}

/// Returns the end of the period whose slices become one. A longer period applies only when all of
/// it is old enough, so that its slice is written once.
uint64_t period_end_ms(uint64_t at_ms, uint64_t now_ms) {
  const auto end_of = [at_ms](uint64_t length_ms) { return (at_ms / length_ms + 1) * length_ms; };
  if (end_of(kSliceHourMs) + 24 * kSliceHourMs < now_ms) return end_of(kSliceHourMs);
  if (end_of(10 * kSliceMinuteMs) + kSliceHourMs < now_ms) return end_of(10 * kSliceMinuteMs);
  return end_of(kSliceMinuteMs);
}

}  // namespace

uint64_t Week::key_of(std::string_view name) { return stable_hash(name) | kSumBit; }

const Week::Row* Week::Slice::find(uint64_t key) const {
  const auto found = std::ranges::lower_bound(rows, key, {}, &Row::key);
  return found != rows.end() && found->key == key ? &*found : nullptr;
}

void Week::Slice::append(const Slice& later) {
  std::vector<Row> both;
  auto own = rows.begin();
  for (const Row& row : later.rows) {
    while (own != rows.end() && own->key <= row.key) both.push_back(*own++);
    if (both.empty() || both.back().key != row.key) {
      both.push_back(row);
      continue;
    }
    for (size_t i = 0; i < kGauges; ++i)
      both.back().peaks[i] = std::max(both.back().peaks[i], row.peaks[i]);
    for (size_t i = kGauges; i < kFigures.size(); ++i) both.back().values[i] += row.values[i];
  }
  both.insert(both.end(), own, rows.end());
  *this = {later.end_ms, is_partial || later.is_partial, std::move(both)};
}

void Week::Slice::keep(size_t count, const VhostOf& vhost_of) {
  const auto holder_of = [&](const Row& row) {
    return row.key >= kSumBit ? row.key : vhost_of(row.key);
  };
  if (rows.size() > count) std::erase_if(rows, [&](const Row& row) { return holder_of(row) == 0; });
  if (rows.size() > count) {
    const auto importance = [](const Row& row) {
      return std::tuple(row.key >= kSumBit, row.failed() + row.died(),
                        row[Figure::published] + row[Figure::delivered_or_got], ~row.key);
    };
    keep_fairly(rows, count, holder_of, [&](const Row& one, const Row& other) {
      return importance(one) > importance(other);
    });
    is_partial = true;
  }
  if (!std::ranges::is_sorted(rows, {}, &Row::key)) std::ranges::sort(rows, {}, &Row::key);
  rows.shrink_to_fit();
}

/// This bounds a write, and what one busy minute can take from the rest of the week.
size_t Week::slice_rows_max() const { return rows_max_ / 64; }

void Week::open(Records& stored, uint64_t bytes_max, uint64_t now_ms) {
  const std::lock_guard lock(mutex_);
  rows_max_ = bytes_max / sizeof(Row);
  for (auto next = stored.begin(); next != stored.end();) {
    if (!next->first.starts_with(kSlicePrefix) || next->second.size() < sizeof(SliceHead)) {
      ++next;
      continue;
    }
    const std::string bytes = std::move(stored.extract(next++).mapped());
    SliceHead head{};
    std::memcpy(&head, bytes.data(), sizeof head);
    stored_.insert(head.begin_ms);
    // A crash can leave the parts of a merged slice behind, and a wrong clock slices of the future.
    if (head.begin_ms < round_begin_ms_ || head.end_ms > now_ms + kSliceMinuteMs) continue;
    round_begin_ms_ = head.end_ms;
    Slice& slice = slices_[head.begin_ms] = {head.end_ms, head.is_partial != 0};
    for (size_t at = sizeof head; at + sizeof(Row) <= bytes.size(); at += sizeof(Row))
      std::memcpy(&slice.rows.emplace_back(), &bytes[at], sizeof(Row));
    std::ranges::sort(slice.rows, {}, &Row::key);
    slice.rows.shrink_to_fit();
  }
  // The first round thins the slices, because only then are the vhosts of the queues known.
  round_begin_ms_ = std::max(round_begin_ms_, now_ms);
}

void Week::add(const Row& row) {
  const std::lock_guard lock(mutex_);
  if (rows_max_ == 0) return;
  round_.rows.push_back(row);
  if (round_.rows.size() >= 2 * slice_rows_max()) round_.keep(slice_rows_max(), vhost_of_);
}

void Week::end_round(uint64_t now_ms) {
  const std::lock_guard lock(mutex_);
  Slice round = std::exchange(round_, {});
  round.end_ms = std::max(now_ms, round_begin_ms_ + 1);
  const uint64_t begin_ms = std::exchange(round_begin_ms_, round.end_ms);
  if (!round.rows.empty()) {
    round.keep(slice_rows_max(), vhost_of_);
    slices_[begin_ms] = std::move(round);
    changed_.insert(begin_ms);
  }
  thin(now_ms);
}

void Week::thin(uint64_t now_ms) {
  std::erase_if(slices_,
                [now_ms](const auto& one) { return one.second.end_ms + kKeptMs < now_ms; });
  size_t rows = 0;
  for (auto one = slices_.begin(); one != slices_.end(); rows += one++->second.rows.size()) {
    const uint64_t until_ms = period_end_ms(one->first, now_ms);
    for (auto next = std::next(one); next != slices_.end() && next->first < until_ms;
         next = slices_.erase(next)) {
      one->second.append(next->second);
      one->second.keep(slice_rows_max(), vhost_of_);
      changed_.insert(one->first);
    }
    if (one->second.rows.size() <= slice_rows_max()) continue;
    one->second.keep(slice_rows_max(), vhost_of_);  // An earlier run had more memory.
    changed_.insert(one->first);
  }
  while (rows > rows_max_) {
    auto& [begin_ms, largest] = *std::ranges::max_element(
        slices_, {}, [](const auto& one) { return one.second.rows.size(); });
    const size_t before = largest.rows.size();
    largest.keep(before - before / 4 - 1, vhost_of_);
    rows -= before - largest.rows.size();
    changed_.insert(begin_ms);
  }
  std::erase_if(changed_, [this](uint64_t begin_ms) { return !slices_.contains(begin_ms); });
}

void Week::take_changes(Records& changes) {
  const std::lock_guard lock(mutex_);
  // This leaves room for a new slice, a merged one, and those that thin() has cut for them.
  for (size_t rows = 0; !changed_.empty() && rows < 6 * slice_rows_max();) {
    const uint64_t begin_ms = changed_.extract(std::prev(changed_.end())).value();
    const Slice& slice = slices_.at(begin_ms);
    const SliceHead head{begin_ms, slice.end_ms, slice.is_partial ? 1U : 0U};
    changes[slice_name(begin_ms)]
        .assign(reinterpret_cast<const char*>(&head), sizeof head)
        .append(reinterpret_cast<const char*>(slice.rows.data()), slice.rows.size() * sizeof(Row));
    rows += slice.rows.size();
    stored_.insert(begin_ms);
  }
  // The parts of a merged slice stay until that is written.
  std::erase_if(stored_, [&](uint64_t begin_ms) {
    const auto after = slices_.upper_bound(begin_ms);
    const uint64_t holder = after == slices_.begin() ? UINT64_MAX : std::prev(after)->first;
    return holder != begin_ms && !changed_.contains(holder) &&
           changes.emplace(slice_name(begin_ms), "").second;
  });
}

void Week::forget(uint64_t key) {
  const std::lock_guard lock(mutex_);
  for (auto& [begin_ms, slice] : slices_) {
    const Row* row = slice.find(key);
    if (row == nullptr) continue;
    slice.rows.erase(slice.rows.begin() + (row - slice.rows.data()));
    changed_.insert(begin_ms);
  }
}

Week::Past Week::past(uint64_t key, size_t column, uint64_t from_ms) const {
  const std::lock_guard lock(mutex_);
  Past past;
  for (auto one = slices_.rbegin(); one != slices_.rend() && past.since_ms > from_ms; ++one) {
    const auto& [begin_ms, slice] = *one;
    const Row* row = slice.find(key);
    if (row != nullptr) past.since_ms = begin_ms;
    if (slice.end_ms <= from_ms) continue;
    if (row != nullptr)
      past.steps.push_back({begin_ms, slice.end_ms, row->values.at(column),
                            column < kGauges ? row->peaks.at(column) : 0});
    past.is_partial |= slice.is_partial && row == nullptr && key < kSumBit;
  }
  return past;
}

}  // namespace tarry::monitor
