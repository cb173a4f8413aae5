#pragma once

#include "broker/core.h"
#include "broker/management/http_message.h"
#include "broker/registry/schedules.h"
#include "tarrymq/broker/management/schedules.h"

namespace tarry {

/// Keeps the schedules and publishes their turns (flow-spec 32 to 37). While there are any, the
/// first shard passes over them once a second, and so notices a step of the clock.
class ScheduleManager final : public ScheduleOperations {
 public:
  explicit ScheduleManager(Core& core) : core_(core) {}

  // Schedules start and stop with the links.
  void start();
  void begin_stop(int64_t patience_ms);
  void await_stop();

  std::vector<ScheduleInfo> list(const Scope& scope, size_t tries_max) override;
  std::optional<ScheduleInfo> find(const std::string& vhost, const std::string& name) override;
  void put(ScheduleRequest request, Answer<bool> answer) override;
  void remove(std::string vhost, std::string name, Answer<void> answer) override;
  void set_paused(std::string vhost, std::string name, bool paused, Answer<void> answer) override;
  void run(std::string vhost, std::string name, Answer<ScheduleRun> answer) override;
  TurnCounts turn_counts() override;

 private:
  /// The turns that have begun and are not stored as done. The store's thread may outlive us.
  struct OpenTurns {
    std::atomic<size_t> count{0};
    Signal signal;
    void end_one() {
      signal.notify_after([this] { --count; });
    }
  };
  struct Turn {
    std::shared_ptr<Schedule> schedule;
    uint64_t time_ms = 0, missed = 0;
    std::shared_ptr<const OwedTurn> earlier{};  // null at the first attempt
  };
  struct Sending;
  struct Pass {
    uint64_t second = 0;
    std::string vhost{}, name{};  // It has come this far.
    bool has_seen_any = false;
  };

  uint64_t now_ms() const { return core_.clock.system_now().floor_ms(); }
  std::string problem_of(const ScheduleInfo& info, bool tries_route);
  void wake();
  // The first shard runs the rest.
  void go_on();
  /// Returns null at the end of the slice or of the pass.
  std::shared_ptr<Schedule> next_due(Slice& slice);
  void follow_clock_back(const std::shared_ptr<Schedule>& schedule);
  void begin_turn(const std::shared_ptr<Schedule>& schedule, Slice& slice);
  void send_turn(const Turn& turn, const ScheduleInfo& info);
  void send_copies(const std::shared_ptr<Sending>& sending);
  void end_turn(Sending& sending);
  void owe_turn(const Turn& turn, OwedTurn owed);
  void store_turn(const Turn& turn, std::string_view result, bool refused_by_target = false);
  void count_turn(std::string_view result);
  void store_progress(const Schedule& schedule);

  Core& core_;
  std::atomic<bool> running_{false};
  std::atomic<int64_t> patience_ms_{0};
  const std::shared_ptr<OpenTurns> open_ = std::make_shared<OpenTurns>();
  TurnCounts counts_{};       // guarded by the registry's lock
  std::optional<Pass> pass_;  // the present or next one; it belongs to the first shard
};

}  // namespace tarry
