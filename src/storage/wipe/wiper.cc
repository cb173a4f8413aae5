#include "storage/wipe/wiper.h"

#include <algorithm>
#include <utility>

#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr int64_t kWipeStepMs = 10, kWipeWatchMs = 250;
// The pause after a run is twice as long as the run, within these bounds.
constexpr int64_t kWipePauseMsMin = 5000, kWipePauseMsMax = 30'000;

}  // namespace

void Wiper::request(uint64_t note) {
  const std::lock_guard lock(mutex_);
  note_ = note;
  is_clean_ = false;
  has_request_ = true;
  if (parts_.replicator != nullptr) parts_.replicator->expect_wipe(note, false);
  wake_shards();
}

void Wiper::restore(uint64_t note) {
  const std::lock_guard lock(mutex_);
  note_ = note;
}

void Wiper::resume() {
  std::unique_lock lock(mutex_);
  const uint64_t note = note_;
  if (note == 0 || has_request_) return;
  if (files_.completed_note() != note) {
    lock.unlock();
    return request(note);
  }
  if (parts_.replicator != nullptr) parts_.replicator->expect_wipe(note, true);
  wake_shards();
}

std::shared_ptr<void> Wiper::hold(QueueId id) {
  constexpr size_t kExpiredHoldsMin = 64;
  const std::lock_guard lock(mutex_);
  if (holds_.size() >= 2 * holds_kept_ + kExpiredHoldsMin) {
    std::erase_if(holds_, [](const auto& one) { return one.second.expired(); });
    holds_kept_ = holds_.size();
  }
  std::weak_ptr<void>& known = holds_[id.value];
  std::shared_ptr<void> held = known.lock();
  if (!held) known = held = std::make_shared<bool>();
  return held;
}

WipeStatus Wiper::status() const {
  const std::lock_guard lock(mutex_);
  if (is_clean_) return {};
  if (!has_request_ && (stage_ == Stage::idle || !run_.is_new)) return {kWipeWaiting, waits_for_};
  if (parts_.backup_running) return {kWipePending, "a backup is running"};
  return {kWipePending, files_.failure()};
}

void Wiper::attach(const void* shard, std::function<void()> wake) {
  const std::lock_guard lock(mutex_);
  shards_[shard] = std::move(wake);
}

void Wiper::detach(const void* shard) {
  const std::lock_guard lock(mutex_);
  shards_.erase(shard);
}

void Wiper::wake_shards() const {
  for (const auto& [shard, wake] : shards_) wake();
}

void Wiper::logs_wiped(uint64_t segments, const std::string& waits_for) {
  const std::lock_guard lock(mutex_);
  --run_.shards_left;
  run_.segments += segments;
  if (!run_.waits_for.empty() && !waits_for.empty()) run_.waits_for += "; ";
  run_.waits_for += waits_for;
}

void Wiper::follow_up() {
  const std::lock_guard lock(mutex_);
  has_follow_up_ = true;
}

Wiper::Order Wiper::advance(SteadyTime now) {
  const std::lock_guard lock(mutex_);
  if (stage_ == Stage::idle) begin(now);
  while (stage_ != Stage::idle && stage_is_over(now)) next_stage(now);
  if (stage_ != Stage::idle)
    return {stage_ == Stage::logs ? begun_runs_ : 0, run_.is_new, true, kWipeStepMs};
  // A follower that has missed a wipe may return at any time.
  const bool watches = !is_clean_ || (note_ != 0 && parts_.replicator != nullptr);
  return {.pause_ms = watches ? std::optional(kWipeWatchMs) : std::nullopt};
}

void Wiper::begin(SteadyTime now) {
  constexpr uint32_t kDoublingsMax = 3;
  Replicator* const replicator = parts_.replicator;
  const bool only_follows_up = has_follow_up_ && !has_request_;
  const int64_t least_ms = kWipePauseMsMin << (only_follows_up ? follow_ups_ : 0);
  const int64_t pause_ms = std::min(std::max(2 * last_run_ms_, least_ms), kWipePauseMsMax);
  if (ended_runs_ > 0 && !hurries_ && now < ended_at_.plus_ms(pause_ms)) return;
  if (!has_request_ && !has_follow_up_ &&
      (note_ == 0 || replicator == nullptr || !replicator->follower_needs_wipe()))
    return;
  follow_ups_ = has_request_ ? 0 : std::min(follow_ups_ + 1, kDoublingsMax);
  run_ = {};
  run_.note = note_;
  run_.is_new = std::exchange(has_request_, false);
  run_.began = now;
  has_follow_up_ = hurries_ = false;
  ++begun_runs_;
  stage_ = Stage::pool;
  if (replicator != nullptr) replicator->begin_wipe();
  wake_shards();
}

bool Wiper::stage_is_over(SteadyTime now) {
  switch (stage_) {
    case Stage::pool:
      return files_.prepare(now);
    case Stage::logs:
      return run_.shards_left == 0;
    case Stage::backup:
      return !parts_.backup_running;  // Its links keep the files that were removed.
    case Stage::files:
      return files_.finish(now, parts_.rest, run_.waits_for.empty() ? run_.note : 0);
    default:
      while (!run_.holds.empty() && run_.holds.back().expired()) run_.holds.pop_back();
      return run_.holds.empty();
  }
}

void Wiper::next_stage(SteadyTime now) {
  if (stage_ == Stage::files) return end(now);
  stage_ = static_cast<Stage>(std::to_underlying(stage_) + 1);
  if (stage_ == Stage::ending_queues || stage_ == Stage::ended_queues) {
    for (const auto& [id, held] : holds_) run_.holds.push_back(held);
  } else if (stage_ == Stage::logs) {
    run_.shards_left = shards_.size();
  } else if (stage_ == Stage::backup && parts_.replicator != nullptr) {
    parts_.replicator->end_wipe(run_.note, run_.waits_for.empty() && !has_request_);
  }
}

void Wiper::end(SteadyTime now) {
  stage_ = Stage::idle;
  ++ended_runs_;
  ended_at_ = now;
  last_run_ms_ = (now.ns - run_.began.ns) / 1'000'000;
  const bool was_clean = std::exchange(is_clean_, !has_request_ && run_.waits_for.empty());
  if (is_clean_) has_follow_up_ = hurries_ = false;
  const bool is_news = std::exchange(waits_for_, run_.waits_for) != run_.waits_for || run_.is_new;
  // After a further erasure, the next run has the last word.
  if (is_clean_ && !was_clean) {
    log_for("storage")->info(
        "the wipe is done: this node's files hold no erased messages ({} segments, {} ms)",
        run_.segments, last_run_ms_);
  } else if (is_news && !has_request_) {
    log_for("storage")->info("the wipe has done what it can, and waits for the rest: {}",
                             waits_for_);
  }
  run_ended_.notify_all();
}

std::string Wiper::await(const std::atomic<bool>& cancel) {
  constexpr std::chrono::milliseconds kLookPause{50};
  std::unique_lock lock(mutex_);
  if (is_clean_) return {};
  // A run that is under way may have passed a record that could not be wiped then, and can now.
  const uint64_t awaited = begun_runs_ + 1;
  has_follow_up_ = hurries_ = true;
  wake_shards();
  while (!is_clean_ && ended_runs_ < awaited) {
    if (cancel) return "the broker is stopping";
    if (parts_.files.barrier.alarm().on())
      return "the disk alarm is on; free some space and try again";
    if (!files_.failure().empty()) return "erased messages are not wiped yet: " + files_.failure();
    run_ended_.wait_for(lock, kLookPause);
  }
  if (!waits_for_.empty())
    log_for("storage")->warn("the backup may hold erased messages, because {}", waits_for_);
  return {};
}

}  // namespace tarry
