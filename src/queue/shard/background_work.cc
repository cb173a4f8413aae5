#include "queue/shard/background_work.h"

#include <algorithm>
#include <utility>

#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

// All costs are in bytes. The fixed ones stand for bookkeeping, in both time and memory.
constexpr uint64_t kTurnCostMax = uint64_t{512} << 10;
constexpr uint64_t kStepCost = 128, kLetterCost = 256;
// Each further source queue adds files to the sync that clients' confirms wait for.
constexpr uint64_t kSourceCost = uint64_t{16} << 10;
constexpr uint64_t kWindowBytesMin = uint64_t{1} << 20, kWindowBytesMax = uint64_t{4} << 20;
constexpr int64_t kSlowDiskPollMs = 1, kAlarmPollMs = 100;

}  // namespace

BackgroundWork::BackgroundWork(Shard& shard, Store& store, PublishGate& gate)
    : shard_(shard),
      store_(store),
      gate_(gate),
      window_bytes_(
          std::clamp(store.options().tail_memory_bytes / 4, kWindowBytesMin, kWindowBytesMax)),
      next_turn_(shard, [this] { begin_turn(); }),
      poll_timer_([this] { next_turn_.request(); }) {}

bool BackgroundWork::window_full() const {
  if (flying_bytes_ < window_bytes_) return false;
  // Letters that are stuck on a failing disk weigh less than two windows. They must not stop the
  // queues that need no disk.
  return !store_.disk_alarm() || flying_bytes_ >= 3 * window_bytes_;
}

bool BackgroundWork::has_room(Kind kind) const {
  if (lines_[kind].spent >= kTurnCostMax) return false;
  return kind == kSteps || (!window_full() && on_slow_disk_.bytes < window_bytes_);
}

bool BackgroundWork::admit(Kind kind, Member& queue) {
  if (has_room(kind) && (serves(queue) || waiting(kind) == 0)) return true;
  join_line(kind, queue);
  return false;
}

void BackgroundWork::join_line(Kind kind, Member& queue) {
  if (std::exchange(queue.in_line[kind], true)) return;
  Line& line = lines_[kind];
  (serves(queue) ? line.busy : line.fresh).push_back({queue.turn, &queue});
  next_turn_.request();
}

void BackgroundWork::spend(Kind kind, uint64_t count, uint64_t bytes) {
  lines_[kind].spent += count * (kind == kSteps ? kStepCost : kLetterCost) + bytes;
  next_turn_.request();
}

uint64_t BackgroundWork::begin_letter(QueueId source, uint64_t bytes, uint64_t copies) {
  spend(kLetters, copies, copies * bytes);
  uint64_t weight = kLetterCost + copies * (kLetterCost + bytes);
  if (std::exchange(last_source_, source) != source) weight += kSourceCost;
  weight = std::min(weight, window_bytes_);
  flying_bytes_ += weight;
  // Transient letters are confirmed before they are written, so the window does not limit them.
  if (gate_.disk_is_slow()) on_slow_disk_.bytes += weight;
  return weight;
}

void BackgroundWork::end_letter(uint64_t weight) {
  flying_bytes_ -= weight;
  if (waiting(kLetters) > 0) next_turn_.request();
}

void BackgroundWork::begin_turn() {
  for (Line& line : lines_) line.spent = 0;
  if (!gate_.disk_is_slow() || on_slow_disk_.opening != gate_.openings()) {
    on_slow_disk_ = {gate_.openings(), 0};
  }
  if (waiting(kSteps) + waiting(kLetters) > 0) shard_.at_turn_end(TurnStage::queues, *this);
}

void BackgroundWork::serve(Kind kind) {
  Line& line = lines_[kind];
  while (line.size() > 0 && has_room(kind)) {
    const bool fresh = line.busy.empty() || (line.fresh_is_next && !line.fresh.empty());
    line.fresh_is_next = !fresh;
    auto& list = fresh ? line.fresh : line.busy;
    const std::shared_ptr<TurnHook> turn = list.front().turn.lock();
    Member* queue = list.front().queue;
    list.pop_front();
    if (!turn) continue;
    queue->in_line[kind] = false;
    served_ = queue;
    turn->on_turn_end();
    served_ = nullptr;
    spend(kind, 1, 0);
  }
}

void BackgroundWork::on_turn_end() {
  serve(kSteps);
  serve(kLetters);
  if (waiting(kLetters) == 0) return poll_timer_.cancel();
  const int64_t wait_ms = window_full() ? kAlarmPollMs : kSlowDiskPollMs;
  shard_.timers().schedule(poll_timer_, shard_.steady_now().plus_ms(wait_ms));
}

}  // namespace tarry
