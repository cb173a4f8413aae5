#include "queue/core/clock_watch.h"

#include "tarrymq/runtime/time_of_day.h"

namespace tarry {
namespace {

/// A mark is this bit and the low bits of the difference in milliseconds.
constexpr uint32_t kMarkBit = uint32_t{1} << 31;
/// The clocks of a cluster's nodes differ a little, which is not worth reading every job.
constexpr uint32_t kClockToleranceMs = 250;

}  // namespace

uint32_t ClockWatch::mark_for(int64_t ahead_ms) {
  const uint32_t mark = static_cast<uint32_t>(ahead_ms) | kMarkBit;
  if (mark_ == kNoMark) mark_ = mark;
  if (is_off(mark)) {
    mark_ = mark;
    stepped_ = true;
    queue_.schedule();
  }
  return mark_;
}

void ClockWatch::read_clock() { mark_for(TimeOfDayMeter().read(queue_.shard.clock()).ahead_ms); }

bool ClockWatch::is_off(uint32_t mark) const {
  return mark >= kMarkBit && (mark - mark_ + kClockToleranceMs) % kMarkBit > 2 * kClockToleranceMs;
}

void ClockWatch::note_recovered(uint32_t mark) {
  if (mark_ == kNoMark) read_clock();
  stepped_ |= is_off(mark);
}

void ClockWatch::keep_watching(bool on) {
  if (!on) return timer_.cancel();
  if (timer_.scheduled()) return;
  Timer& timer = timer_.get([this] {
    read_clock();
    keep_watching(true);
  });
  // All queues look at the same instant, so that the shard wakes only once.
  queue_.set_timer(timer, (queue_.shard.now().floor_ms() / 1000 + 1) * 1000);
}

}  // namespace tarry
