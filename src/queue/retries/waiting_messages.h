#pragma once

#include <algorithm>
#include <cstdint>
#include <memory>
#include <set>
#include <utility>

#include "queue/core/clock_watch.h"
#include "queue/core/due_entries.h"
#include "queue/core/lazy_timer.h"
#include "queue/dead_letters/dead_letter_stage.h"
#include "queue/jobs/running_jobs.h"
#include "queue/ready/expiry.h"
#include "queue/ready/length_limits.h"
#include "queue/retries/due_time.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/retry/companion.h"
#include "tarrymq/runtime/lazy_container.h"

namespace tarry {

/// Copies what decides a message's expiry into its park event, so that recovery need not read it.
void describe_record(const QueueContext& queue, ParkEvent& event, const RecordView& record,
                     uint64_t expires_ms);
/// Logs the changed due time of a waiting message. Its error text stays.
void log_due_time(Lane& lane, DueEntry& entry);

/// Owns a queue's companion, `amq.retry-<queue>`, and handles each message whose wait is over
/// (retry-spec 23 to 26). The message returns to its lane, is postponed because the queue is full,
/// or expires. The messages of a delayed exchange go to the dead-letter stage, which sends them on.
class WaitingMessages {
 public:
  WaitingMessages(QueueContext& queue, Lanes& lanes, WorkShare& work, DeadLetterStage& dead_letters,
                  Expiry& expiry, const RunningJobs& jobs)
      : queue_(queue),
        lanes_(lanes),
        work_(work),
        dead_letters_(dead_letters),
        expiry_(expiry),
        jobs_(jobs) {}

  /// Returns null until a message has waited.
  Companion* companion() const { return companion_.get(); }
  uint64_t count() const { return companion_ ? companion_->count() : 0; }
  /// Returns what the length limits count of them (retry-spec 56).
  Length limited() const {
    if (!companion_ || !queue_.settings().limits_waiting) return {};
    return {companion_->count(), companion_->body_bytes()};
  }
  /// Returns the part of that for which drop-head makes room.
  Length crowding() {
    if (queue_.settings().limits_waiting) return without_found_excess();
    found_excess_ = kAnyExcess;
    return {};
  }
  /// Returns how many of those have left already, as recovery has found. A job removes them soon.
  uint64_t moving_count() const { return moving_.size(); }
  uint64_t planned_count() const { return companion_ ? companion_->planned() : 0; }
  bool idle() const { return !companion_ && moving_.empty(); }
  /// Returns how many park events are not known to be durable yet.
  uint64_t gated_count() const { return companion_ ? companion_->gated_count() : 0; }
  /// Returns true while due retries stay in the companion until consumers make room.
  bool wait_for_consumers() const { return returns_full_ || resting_; }
  /// Returns since when the broker has been free to return its next retry, or 0.
  uint64_t owed_since_ms() const;

  /// Adds a message whose park event has just been logged. It returns only after that event is
  /// durable, so that no delivery carries a counter that a crash could lower (retry-spec 16).
  void park(const DueEntry& entry, uint32_t count = 1);
  /// Adds a message whose counter has not been raised, so it needs no barrier.
  void park_at_once(const DueEntry& entry) {
    note_expiry(first_expiry_ms_);
    made_companion().park_at_once(entry);
  }
  /// Takes the fresh messages of a delayed exchange's holding queue, and parks each until its
  /// x-delay is over. After a crash, that includes the messages that were stored but not yet
  /// parked. They later leave through the dead-letter stage, so that a crash neither loses nor
  /// doubles them.
  void park_delayed_messages();
  /// Call this for each new waiting message that may expire. 0 means that the time is unknown.
  void note_expiry(uint64_t expires_ms) {
    first_expiry_ms_ = std::min(first_expiry_ms_, expires_ms);
    lap_expiry_ms_ = std::min(lap_expiry_ms_, expires_ms);
  }

  /// Handles the messages that are due. The companion's timer calls this.
  void drain();
  void wake_if_due() {
    if (companion_) companion_->wake_if_due();
  }
  /// Resumes draining if this turn has made room.
  void end_turn() {
    if (companion_) resume();
  }
  void purge();
  void close();

  // -- Planned messages (job-spec 5)

  /// Makes a record that has just been appended wait until `due`, or halts it if that has an error.
  void plan_appended(Lane& lane, const Position& position, const RecordParts& parts,
                     const DueTime& due);
  enum class Timing : uint8_t {
    due,
    planned,  ///< It has left its lane, because it was early or its caller has gone.
    blocked,  ///< A later turn has to do that.
  };
  /// Call this before a head is handed out (job-spec 6).
  Timing check_timing(Lane& lane, Head& head) {
    if (may_lack_caller(head.fetched.record) && has_caller_gone(lane, head.fetched)) [[unlikely]]
      return end_request(lane, head);
    const bool may_be_early = may_have_due_time(queue_, head.fetched.record.header);
    return may_be_early ? plan_if_early(lane, head) : Timing::due;
  }
  bool may_lack_caller(const RecordView& record) const {
    return queue_.settings().is_protected && has_property(record.header, property_flag::reply_to);
  }

  // -- After a change of the queue's TTL or a step of the clock, a job recomputes when each message
  // leaves.

  bool take_clock_step() { return clock_.take_step(); }
  bool is_off_clock(const DueEntry& entry) const {
    return entry.planned && clock_.is_off(entry.delay_ms);
  }
  /// Returns true if the caller must start that job.
  bool begin_retiming();
  /// Returns true if the TTL has changed again meanwhile.
  bool end_retiming();
  DueEntry retimed(DueEntry entry, const RecordView& record);
  void park_retimed(Lane& lane, DueEntry entry);

  // -- A job removes the entries of withdrawn messages, and of those that recovery finds moving.

  void mark_moving(uint8_t lane, const Position& position) {
    moving_.get().insert(message_id(lane, position));
  }
  /// Returns true if the caller must start that job.
  bool begin_tidying() { return !std::exchange(tidying_, true); }
  void end_tidying() { tidying_ = false; }
  bool is_stale(const DueEntry& entry) const {
    return moving_.contains(message_id(entry.lane, entry.position)) ||
           !lanes_.find_live(entry.lane, entry.position);
  }
  /// Returns the lane of an entry that has left the companion, or null if it was stale.
  Lane* lane_of_taken(const DueEntry& entry);

  // -- Recovery

  void recover(uint8_t lane, const RecoveredPark& park);
  /// A batch stays in the ack log until it comes due. Each of its messages is counted first.
  void count_in_batch(const RecoveredPark& park);
  void recover_batch(uint8_t lane, const ParkedBatch& batch);

 private:
  /// Retries that the queue had let in before the start, and that have yet to return.
  struct Admitted {
    uint64_t count, body_bytes, last_due_ms;
  };

  Companion& made_companion();
  Length without_found_excess();
  ColdReader make_cold(uint8_t lane, uint32_t segment, std::span<const DueEntry> entries);
  ColdReader reader_of(uint8_t lane, uint32_t segment, uint64_t queue_ttl_ms, bool stored);
  bool has_caller_gone(Lane& lane, const Fetched& fetched) const;
  Timing end_request(Lane& lane, Head& head);
  Timing plan_if_early(Lane& lane, Head& head);
  void plan(Lane& lane, const Position& position, const RecordView& record, uint32_t counter,
            const DueTime& due);
  void halt(Lane& lane, const Position& position, const RecordView& record, uint32_t counter,
            std::string_view error);
  uint32_t mark_of(const DueTime& due);
  void resume();
  bool others_keep_up() const;
  size_t returns_max() const;
  void report_returns(size_t count);
  uint64_t ttl_ms_of(const RecoveredPark& park) const {
    return queue_.ttls.ttl_ms_in(park.position.segment);
  }
  void note_recovered(const RecoveredPark& park);
  uint32_t count_alike(std::span<const DueEntry> due) const;
  void end_wait(DueEntry entry, uint32_t count);
  bool admit(Lane& lane, const DueEntry& entry);
  bool is_full_for(uint64_t body_bytes, Admitted besides) const;
  bool may_rest();
  void end_lap();
  bool retime_due_entry(Lane& lane, DueEntry& entry);
  void expire(Lane& lane, const DueEntry& entry);
  void postpone(Lane& lane, const DueEntry& entry);

  QueueContext& queue_;
  Lanes& lanes_;
  WorkShare& work_;
  DeadLetterStage& dead_letters_;
  Expiry& expiry_;
  const RunningJobs& jobs_;

  std::unique_ptr<Companion> companion_;
  LazyContainer<std::set<uint64_t>> moving_;  // by message_id()
  size_t returns_reported_ = 0;            // this queue's part of the shard's returns_count
  uint64_t room_since_ms_ = 0;             // when consumers last made room for returns
  uint64_t first_expiry_ms_ = UINT64_MAX;  // no waiting message expires before this
  uint64_t lap_ends_ms_ = 0, lap_expiry_ms_ = UINT64_MAX;  // see end_lap()
  Admitted admitted_{};
  static constexpr Length kAnyExcess{UINT64_MAX, UINT64_MAX};
  Length found_excess_{};
  ClockWatch clock_{queue_};
  LazyTimer rest_timer_;
  uint64_t second_ends_ms_ = 0;
  uint32_t postponed_count_ = 0;  // in the second that ends then
  uint32_t postponed_bytes_ = 0;  // the size of the latest message that was postponed
  bool resting_ = false;          // see may_rest()
  bool waits_for_budget_ = false;
  bool waits_for_room_ = false;  // in the lanes or in the dead-letter stage, or for a job
  bool returns_full_ = false;
  bool retiming_ = false, retime_again_ = false;
  bool tidying_ = false;
  bool has_recovered_ = false;  // A start has found waiting messages.
  bool has_planned_ = false;  // The queue has had a planned message since the start.
};

}  // namespace tarry
