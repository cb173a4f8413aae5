#pragma once

#include "broker/registry/registry.h"
#include "tarrymq/broker/cron.h"
#include "tarrymq/broker/schedule.h"
#include "tarrymq/runtime/clock.h"

// The caller of each function holds the registry's lock, which is exclusive for a change.
namespace tarry {

inline constexpr uint64_t kMissedTurnsMax = 10'000;

/// A turn that has been tried, and that no queue or not every queue has taken. It is not stored:
/// the progress stays before it, so the next start finds it due.
struct OwedTurn {
  uint64_t time_ms = 0, missed = 0;
  std::string_view result;  // from kTurnResults
  bool refused_by_target = false;
  std::vector<QueueId> lacking{};  // in order; if it is empty, no queue has the message
  uint32_t pause_ms = 0;
  SteadyTime retry_at{};
  uint64_t next_ms = UINT64_MAX;  // It is given up at the next turn.
};

/// It is replaced if its turns change, so that a turn in flight cannot count for other ones.
struct Schedule {
  Schedule(ScheduleSpec wanted, ScheduleState progress);
  void set_spec(ScheduleSpec wanted);
  void set_state(ScheduleState progress);
  /// The end of a pause leaves out the turns that have passed.
  void set_paused(bool paused, uint64_t now_ms);
  /// Returns true if the clock has gone back so far that waiting for it would leave out a turn.
  bool is_ahead_of(uint64_t now_ms) const;
  void put_state(DefinitionBatch& batch) const;

  const Result<Cron, std::string> cron;  // A stored zone may be missing on this machine.
  std::shared_ptr<const ScheduleSpec> spec;
  ScheduleState state;
  std::optional<uint64_t> next_ms;
  std::shared_ptr<const OwedTurn> owed;  // It may be null.
  bool in_flight = false;  // Only the first shard uses this, and needs no lock for it.
  MemoryClaim claim{process_memory.definitions};
};

/// This covers a turn, an export and a start, each of which makes copies.
uint64_t claim_bytes_of(const ScheduleSpec& spec);
/// Returns null if there is none.
std::shared_ptr<Schedule> schedule_in(const Registry& registry, const std::string& vhost,
                                      const std::string& name);
/// Adds a stored schedule if its vhost exists. It has no rights until it gets its state.
void restore_schedule(Registry& registry, const ScheduleSpec& spec);
/// Returns false if there is no such schedule.
bool erase_schedule(Vhost& vhost, const std::string& name, DefinitionBatch& batch);
/// Calls `change` for the schedules of a vhost, or of all for "". It stores and counts those for
/// which that returns true.
uint64_t change_schedules(Registry& registry, const std::string& vhost, DefinitionBatch& batch,
                          const std::function<bool(ScheduleState&)>& change);

}  // namespace tarry
