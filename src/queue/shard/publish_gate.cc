#include "queue/shard/publish_gate.h"

#include <algorithm>

#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

// This is several reads, so that the two shards work at once instead of waking each other in turns.
// A queue gives a consumer more in a turn, so a consumer keeps pace with a tireless publisher.
constexpr uint64_t kUntakenBytesMax = uint64_t{512} << 10;
constexpr size_t kResumedPerTurn = 4;
constexpr int64_t kGatePollMs = 1;
// A slow-down admits 100,000 dead letters or 50 MB per second.
constexpr uint64_t kSlowNsPerLetter = 10'000, kSlowNsPerByte = 20;
constexpr int64_t kSlowNsMin = 1'000'000, kSlowNsMax = 50'000'000;

}  // namespace

PublishGate::PublishGate(Shard& shard, QueueShard& home, StoreShard& store)
    : shard_(shard),
      home_(home),
      store_(store),
      next_turn_(shard, [this] { resume_some(); }),
      poll_timer_([this] { next_turn_.request(); }) {}

bool PublishGate::disk_is_slow() const {
  return store_.disk_is_behind() && !store_.store().refuses_appends();
}

bool PublishGate::slowed_down() const {
  return slow_until_ns_ > shard_.steady_now().ns + kSlowNsMin;
}

bool PublishGate::held_up() const {
  return untaken_bytes_ > kUntakenBytesMax || turn_bytes_ >= PublishShare::kTurnBytes ||
         disk_is_slow() || slowed_down();
}

bool PublishGate::must_wait(PublishShare& share, uint64_t bytes) {
  turn_bytes_ += bytes;
  shard_.at_turn_end(TurnStage::storage, *this);
  const bool closed = held_up();
  if (!closed || share.opening != openings_) share = {openings_, 0};
  if (closed) share.bytes += bytes;
  return share.bytes >= PublishShare::kLightBytes;
}

void PublishGate::tell_of_room(ConnectionId id) {
  waiting_.push_back(id);
  if (untaken_bytes_ <= kUntakenBytesMax) next_turn_.request();
}

void PublishGate::taken(uint64_t bytes) {
  untaken_bytes_ -= bytes;
  if (!waiting_.empty()) next_turn_.request();
}

void PublishGate::report_taken(QueueShard& from, uint64_t bytes) {
  if (slowed_down()) {
    delayed_reports_.emplace_back(&from, bytes);
    poll_later();
  } else {
    home_.impl().batches.to(from).taken(bytes);
  }
}

void PublishGate::slow_down(uint64_t letters, uint64_t bytes) {
  const int64_t now_ns = shard_.steady_now().ns;
  const auto pause_ns = static_cast<int64_t>(letters * kSlowNsPerLetter + bytes * kSlowNsPerByte);
  slow_until_ns_ = std::min(std::max(slow_until_ns_, now_ns) + pause_ns, now_ns + kSlowNsMax);
}

void PublishGate::poll_later() {
  if (poll_timer_.scheduled()) return;
  shard_.timers().schedule(poll_timer_, shard_.steady_now().plus_ms(kGatePollMs));
}

void PublishGate::resume_some() {
  if (slowed_down()) return poll_later();
  for (const auto& [from, bytes] : std::exchange(delayed_reports_, {})) report_taken(*from, bytes);
  if (waiting_.empty() || untaken_bytes_ > kUntakenBytesMax) return;  // taken() continues
  if (disk_is_slow()) return poll_later();
  ++openings_;
  for (size_t left = std::min(waiting_.size(), kResumedPerTurn); left > 0; --left) {
    DeliverySink* sink = home_.find_sink(waiting_.front());
    waiting_.pop_front();
    if (sink != nullptr) sink->on_room();
  }
  if (!waiting_.empty()) next_turn_.request();
}

}  // namespace tarry
