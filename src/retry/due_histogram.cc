#include "tarrymq/retry/due_histogram.h"

#include <algorithm>
#include <array>

#include "tarrymq/runtime/invariant.h"
#include "tarrymq/storage/message_log.h"

namespace tarry {
namespace {

/// Returns the next round duration. It is a multiple of `width_ms`, so no bucket has to be split.
uint64_t wider_than(uint64_t width_ms) {
  constexpr uint64_t kS = 1000, kMin = 60 * kS, kH = 60 * kMin;
  constexpr auto kWidths =
      std::to_array<uint64_t>({5, 10, 50, 100, 500, kS, 5 * kS, 10 * kS, 30 * kS, kMin, 5 * kMin,
                               10 * kMin, 30 * kMin, kH, 3 * kH, 6 * kH});
  const auto* next = std::upper_bound(kWidths.begin(), kWidths.end(), width_ms);
  return next == kWidths.end() ? 2 * width_ms : *next;
}

}  // namespace

void DueHistogram::add(uint64_t due_ms, uint64_t count) {
  count_ += count;
  const uint64_t bucket = due_ms / width_ms_;
  if (last_ == buckets_.end() || last_->first != bucket)
    last_ = buckets_.try_emplace(bucket, 0).first;
  last_->second += count;
  while (buckets_.size() > kBucketsMax) widen();
}

void DueHistogram::remove(uint64_t due_ms, uint64_t count) {
  while (count > 0) {
    auto at = buckets_.begin();  // where what comes due is
    const uint64_t bucket = due_ms / width_ms_;
    if (at == buckets_.end() || at->first != bucket) at = buckets_.lower_bound(bucket);
    TARRY_INVARIANT(!buckets_.empty());
    // One whose due time was damaged on disk after it was counted comes at another one: then a
    // neighbour's place is given up, so that the sum stays right.
    if (at == buckets_.end()) at = std::prev(at);
    const uint64_t removed = std::min<uint64_t>(count, at->second);
    count -= removed;
    count_ -= removed;
    at->second -= removed;
    if (at->second > 0) return;
    if (at == last_) last_ = buckets_.end();
    buckets_.erase(at);
  }
  if (count_ == 0) width_ms_ = 1;
}

void DueHistogram::clear() {
  buckets_.clear();
  last_ = buckets_.end();
  width_ms_ = 1;
  count_ = 0;
}

void DueHistogram::widen() {
  const uint64_t factor = wider_than(width_ms_) / width_ms_;
  Buckets wider;
  for (const auto& [bucket, count] : buckets_) wider[bucket / factor] += count;
  buckets_ = std::move(wider);
  last_ = buckets_.end();
  width_ms_ *= factor;
}

uint64_t DueHistogram::last_retry_ms() const {
  const auto halted = buckets_.lower_bound(kHaltedMs / width_ms_);
  return halted == buckets_.begin() ? 0 : ((std::prev(halted)->first + 1) * width_ms_) - 1;
}

DueHistogram::Place DueHistogram::find(uint64_t rank) const {
  TARRY_INVARIANT(rank < count_);
  for (const auto& [bucket, count] : buckets_) {
    if (rank < count) return {bucket * width_ms_, rank};
    rank -= count;
  }
  return {};
}

DueHistogram::Below DueHistogram::below(uint64_t due_ms) const {
  const uint64_t wanted = due_ms / width_ms_;
  Below out{0, wanted * width_ms_, 0};
  for (const auto& [bucket, count] : buckets_) {
    if (bucket >= wanted) {
      if (bucket == wanted) out.count = count;
      break;
    }
    out.before += count;
  }
  return out;
}

std::vector<DueHistogram::Row> DueHistogram::rows(size_t most) const {
  std::vector<Row> out;
  const auto halted = buckets_.lower_bound(kHaltedMs / width_ms_);
  if (halted == buckets_.begin() || most == 0) return out;
  const uint64_t first = buckets_.begin()->first, last = std::prev(halted)->first;
  uint64_t width = width_ms_;
  while (last * width_ms_ / width - first * width_ms_ / width >= most) width = wider_than(width);
  for (const auto& [bucket, count] : buckets_) {
    if (bucket > last) break;
    const uint64_t from_ms = bucket * width_ms_ / width * width;
    if (out.empty() || out.back().from_ms != from_ms) out.push_back({from_ms, from_ms + width, 0});
    out.back().count += count;
  }
  return out;
}

}  // namespace tarry
