#include "storage/replication/pass_gate.h"

#include <algorithm>
#include <utility>

namespace tarry {

PassGate::PassGate(const Clock& clock) : clock_(clock), samples_{{0, now_ms()}} {}

uint64_t PassGate::advance(uint64_t bytes) {
  constexpr int64_t kSampleMs = 10;
  constexpr size_t kSamplesMax = 4096;
  const int64_t now = now_ms();
  const std::lock_guard lock(mutex_);
  if (samples_.size() == kSamplesMax) {
    // The older half keeps every second sample, which is precise enough for a lag of that size.
    size_t kept = 0;
    for (size_t i = 0; i < kSamplesMax; i += i < kSamplesMax / 2 ? 2 : 1)
      samples_[kept++] = samples_[i];
    samples_.resize(kept);
  }
  if (now - samples_.back().time_ms >= kSampleMs) samples_.push_back({position_, now});
  position_ += bytes;
  pass();
  return position_;
}

uint64_t PassGate::wait_for(std::vector<std::string> members, bool hold) {
  const std::lock_guard lock(mutex_);
  // No follower could connect during the start, so that time does not count as lag.
  if (!std::exchange(opened_, true)) samples_ = {{0, now_ms()}};
  awaited_ = std::move(members);
  holds_ = hold;
  pass();
  return position_;
}

bool PassGate::waits_for(const std::string& member) const {
  const std::lock_guard lock(mutex_);
  return std::ranges::find(awaited_, member) != awaited_.end();
}

std::optional<std::vector<std::string>> PassGate::awaited() const {
  const std::lock_guard lock(mutex_);
  return opened_ ? std::optional(awaited_) : std::nullopt;
}

void PassGate::acknowledge(const std::string& member, uint64_t position) {
  const std::lock_guard lock(mutex_);
  uint64_t& known = acknowledged_[member];
  known = std::max(known, position);
  pass();
}

void PassGate::forget(const std::string& member) {
  const std::lock_guard lock(mutex_);
  acknowledged_.erase(member);
}

uint64_t PassGate::acknowledged_by(const std::string& member) const {
  const auto found = acknowledged_.find(member);
  return found == acknowledged_.end() ? 0 : found->second;
}

void PassGate::pass() {
  if (holds_) return;
  uint64_t everywhere = position_;
  for (const std::string& member : awaited_)
    everywhere = std::min(everywhere, acknowledged_by(member));
  if (everywhere <= passed_) return;
  passed_ = everywhere;
  last_pass_ms_ = now_ms();
  while (!waiters_.empty() && waiters_.begin()->first <= passed_) {
    waiters_.begin()->second.task();
    waiters_.erase(waiters_.begin());
  }
}

void PassGate::when_passed(uint64_t position, const void* owner, Task task) {
  const std::lock_guard lock(mutex_);
  if (position <= passed_) return task();
  waiters_.emplace(position, Waiter{owner, std::move(task)});
}

void PassGate::cancel(const void* owner) {
  const std::lock_guard lock(mutex_);
  std::erase_if(waiters_, [owner](const auto& waiter) { return waiter.second.owner == owner; });
}

int64_t PassGate::time_of_change_after(uint64_t position) const {
  return std::prev(std::ranges::upper_bound(samples_, position, {}, &Sample::position))->time_ms;
}

PassGate::Lag PassGate::lag_of(const std::string& member) const {
  const std::lock_guard lock(mutex_);
  const uint64_t acknowledged = acknowledged_by(member);
  if (acknowledged >= position_) return {.acknowledged = acknowledged};
  return {acknowledged, position_ - acknowledged,
          std::max<int64_t>(1, now_ms() - time_of_change_after(acknowledged))};
}

int64_t PassGate::stalled_ms() const {
  const std::lock_guard lock(mutex_);
  if (passed_ >= position_) return 0;
  return now_ms() - std::max(last_pass_ms_, time_of_change_after(passed_));
}

}  // namespace tarry
