#include "queue/flow/crashes.h"

#include <algorithm>

namespace tarry {
namespace {

constexpr uint64_t kSameMomentMs = 1000, kQuickStopMs = 5000, kQuickStopWeight = 4;
constexpr uint64_t kStopsOfACrash = 20, kSuspectCrashes = 2, kBlamedCrashes = 3;
constexpr uint64_t kFirstAsideMs = 1000, kAsideDoublingsMax = 16;
constexpr uint64_t kRestartMsMax = 60'000, kLostWorkMsMax = 1'800'000;

/// Returns the doublings of a wait that is about twice as long as `ms`.
uint64_t doublings_for(uint64_t ms) { return std::bit_width(3 * ms / 2 / kFirstAsideMs); }

}  // namespace

bool Crashes::is_crash(uint64_t message, Row& row, bool by_get) const {
  if (!loss_.is_orderly) return true;
  // Without this mark, nothing tells a poller that exits on a job from somebody who looks at it.
  if (by_get) row.by_poller = is_single_ && (row.by_poller || loss_.settled_ms != 0);
  if (loss_.settled_ms != 0 && loss_.settled_ms + kSameMomentMs > loss_.since_ms) return false;
  if ((by_get && !row.by_poller) || stopped_.find(message)) return false;
  const bool is_quick = queue_.now_ms() < loss_.since_ms + kQuickStopMs;
  row.stops = std::min(row.stops + (is_quick ? kQuickStopWeight : 1), kStopsOfACrash);
  return row.stops == kStopsOfACrash;
}

void Crashes::begin_loss(const Loss& loss, std::span<const SettleRun> runs) {
  bool goes_on = loss.connection == loss_.connection && queue_.now_ms() < lost_ms_ + kSameMomentMs;
  loss_ = loss;
  is_single_ = !goes_on && runs.size() == 1 && runs[0].run.count == 1;
  lost_ms_ = queue_.now_ms();
  if (lost_ms_ >= stopped_ms_ + kSameMomentMs) stopped_ = {};
  if (stopped_.empty()) stopped_ms_ = lost_ms_;
  uint64_t most = 0;
  with_most_ = 0;
  for (const SettleRun& one : runs) {
    for (uint32_t i = 0; i < one.run.count; ++i) {
      const uint64_t message = message_id(one.lane, one.run.first) + i;
      Row row = row_of(message);
      goes_on &= row.crash != latest_;
      if (!is_crash(message, row, !one.consumer.value) || row.crashes + 1U < most) continue;
      with_most_ = row.crashes + 1U == most ? with_most_ + 1 : 1;
      most = row.crashes + 1U;
    }
  }
  if (!goes_on) {
    latest_ = latest_ % UINT32_MAX + 1;
    most_ = 0;
    has_spokesman_ = false;
  }
  // A serial worker dies of its oldest delivery. For any other, the suspects are halved.
  to_wait_ = most > kSuspectCrashes ? (with_most_ + 1) / 2 : most == kSuspectCrashes;
  if (most <= std::exchange(most_, std::max(most_, most))) to_wait_ = 0;
}

Crashes::Verdict Crashes::note_lost(uint64_t message, bool by_get, bool in_outage) {
  Row row = row_of(message);
  Verdict verdict;
  if (is_crash(message, row, by_get)) {
    const Crash before = row.crash != 0 ? crashes_.at(row.crash) : Crash();
    Crash& crash = crashes_[latest_];
    crash = {lost_ms_, crash.rows + 1, crash.uncleared + 1};
    leave_crash(row, false);
    row.crash = latest_;
    if (++row.crashes == kSuspectCrashes) {
      ++suspects_;
      const uint64_t restart_ms = loss_.since_ms - std::min(loss_.since_ms, before.at_ms);
      row.doublings = doublings_for(std::min(restart_ms, kRestartMsMax));
    }
    const bool is_chosen = row.crashes == most_ && to_wait_ > 0;
    to_wait_ -= is_chosen;
    verdict.stands_for_crash = row.crashes == most_ && !std::exchange(has_spokesman_, true);
    verdict.counts = row.crashes >= kBlamedCrashes && before.uncleared == 1;
    if (in_outage) {
      row.doublings = 0;  // The probes set the pace, and the message is probably healthy.
    } else if (is_chosen && !verdict.counts && row.crashes >= kBlamedCrashes) {
      // The earlier waits were too short for the others to finish.
      const uint64_t work_ms = std::min(lost_ms_ - loss_.busy_since_ms, kLostWorkMsMax);
      const uint64_t more = row.doublings + (with_most_ == 1 ? 2U : 1U);
      row.doublings = std::min(std::max(more, doublings_for(work_ms)), kAsideDoublingsMax);
    }
    // The oldest of several comes back last, so a serial worker finishes the others first.
    const bool is_last = verdict.stands_for_crash && to_wait_ > 0;
    if (is_chosen || verdict.counts)
      verdict.wait_ms = static_cast<uint32_t>(kFirstAsideMs << row.doublings << is_last);
  } else if (most_ == 0 && suspects_ > 0 && row.stops > row_of(message).stops) {
    verdict.stands_for_stop = !std::exchange(has_spokesman_, true);
  }
  if (loss_.is_orderly && lost_ms_ >= loss_.since_ms + kQuickStopMs) stopped_.set(message);
  if (const auto word = std::bit_cast<uint64_t>(row)) rows_.set(message, word);
  return verdict;
}

void Crashes::leave_crash(const Row& row, bool is_cleared) {
  if (row.crash == 0) return;
  Crash& crash = crashes_.at(row.crash);
  crash.uncleared -= is_cleared;
  if (--crash.rows == 0) crashes_.erase(row.crash);
}

void Crashes::forget(uint64_t message, bool is_cleared) {
  if (rows_.empty()) return;
  const Row row = row_of(message);
  suspects_ -= row.crashes >= kSuspectCrashes;
  leave_crash(row, is_cleared);
  rows_.erase(message);
}

void Crashes::follow(const Lanes& lanes, uint64_t message) {
  if (!rows_.find(message)) return;
  const Position position = position_of_message(message);
  const Lane* lane = lanes.find_live(lane_of_message(message), position);
  if (!lane || lane->log->state_of(position) == RecordState::ended) forget(message, false);
}

}  // namespace tarry
