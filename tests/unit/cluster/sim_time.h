#pragma once

#include <functional>
#include <map>
#include <memory>
#include <random>
#include <vector>

#include "tarrymq/cluster/executor.h"
#include "tarrymq/runtime/clock.h"

namespace tarry::cluster::sim {

/// The virtual time of a simulated cluster, with all of its events on one thread.
class Timeline {
 public:
  explicit Timeline(uint32_t seed) : random_(seed) {}

  int64_t now_ms() const { return now_ms_; }
  void after(int64_t delay_ms, std::function<void()> event) {
    events_.emplace(now_ms_ + delay_ms, std::move(event));
  }
  /// Runs the events of the next millisecond.
  void advance() {
    ++now_ms_;
    while (!events_.empty() && events_.begin()->first <= now_ms_)
      events_.extract(events_.begin()).mapped()();
  }
  void clear() { events_.clear(); }

  uint64_t random() { return random_(); }
  int64_t between(int64_t low, int64_t high) {
    return low + static_cast<int64_t>(random_() % static_cast<uint64_t>(high - low + 1));
  }
  bool chance(int percent) { return between(0, 99) < percent; }

 private:
  int64_t now_ms_ = 0;
  std::multimap<int64_t, std::function<void()>> events_;
  std::mt19937_64 random_;
};

/// The life of one process. Its events wait while it is paused, and are dropped when it has ended.
class Life : public std::enable_shared_from_this<Life> {
 public:
  explicit Life(Timeline& time) : time_(time) {}

  void after(int64_t delay_ms, std::function<void()> event) {
    time_.after(delay_ms, [self = shared_from_this(), event = std::move(event)] {
      if (self->paused_ && self->alive_)
        self->held_.push_back(event);
      else if (self->alive_)
        event();
    });
  }
  void pause() { paused_ = true; }
  void resume() {
    paused_ = false;
    for (auto& event : std::exchange(held_, {})) after(0, std::move(event));
  }
  void end() {
    alive_ = false;
    held_.clear();
  }
  bool alive() const { return alive_; }
  bool paused() const { return paused_; }

 private:
  Timeline& time_;
  bool alive_ = true, paused_ = false;
  std::vector<std::function<void()>> held_;
};

/// Runs tasks in order. Each one waits `latency_ms`, and none runs while `blocked` says so.
class SimExecutor final : public Executor {
 public:
  SimExecutor(std::shared_ptr<Life> life, int64_t latency_ms, std::function<bool()> blocked = {})
      : life_(std::move(life)), latency_ms_(latency_ms), blocked_(std::move(blocked)) {}

  void post_after(int64_t delay_ms, std::function<void()> task) override {
    life_->after(delay_ms + latency_ms_, [this, task = std::move(task)] {
      ready_.push_back(task);
      if (ready_.size() == 1) drain();
    });
  }

 private:
  void drain() {
    if (blocked_ && blocked_()) return life_->after(20, [this] { drain(); });
    for (const auto& task : std::exchange(ready_, {})) task();
  }

  const std::shared_ptr<Life> life_;
  const int64_t latency_ms_;
  const std::function<bool()> blocked_;
  std::vector<std::function<void()>> ready_;
};

/// The clocks of one machine. They run at the timeline's pace, but each has its own origin.
class SimClock final : public Clock {
 public:
  SimClock(const Timeline& time, int64_t origin_ms) : time_(time), origin_ms_(origin_ms) {}
  SteadyTime steady_now() const override {
    return SteadyTime{}.plus_ms(origin_ms_ + time_.now_ms() - missed_ms);
  }
  WallTime wall_now() const override { return system_now(); }
  WallTime system_now() const override {
    return WallTime::from_ms(static_cast<uint64_t>(1'800'000'000'000 + time_.now_ms() + step_ms));
  }

  int64_t step_ms = 0;    // by which the wall clock is wrong
  int64_t missed_ms = 0;  // for which the steady clock has stood still

 private:
  const Timeline& time_;
  const int64_t origin_ms_;
};

}  // namespace tarry::cluster::sim
