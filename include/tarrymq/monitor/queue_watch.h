#pragma once

#include <cstdint>
#include <optional>

#include "tarrymq/monitor/gauges.h"
#include "tarrymq/queue/queue_figures.h"

namespace tarry::monitor {

/// A loss is recent for this long.
inline constexpr uint64_t kRecentMs = uint64_t{15} * 60'000;

/// What a look at a queue needs besides its figures. Times are broker time.
struct WatchTerms {
  uint64_t now_ms = 0;
  uint64_t stuck_after_ms = 0;            // With 0, no worker is stuck.
  std::optional<uint64_t> max_wait_ms{};  // as a user has stated it
  bool is_parked = false;                 // Its ready messages are not meant to be worked on.
  bool may_be_held = false;               // Its deliveries are not meant to be finished soon.
};

/// Returns for how long a job has been ready, or in a worker's prefetch buffer.
uint64_t wait_of(const QueueNumbers& numbers, uint64_t now_ms, bool may_be_held);

/// The harm that one look has found. A duration is 0 unless it needs action.
struct Harm {
  uint64_t stuck_ms = 0;    // for which a worker has been busy with one delivery
  uint64_t looping_ms = 0;  // for which messages have kept coming back
  uint64_t behind_ms = 0;   // for which the backlog has not shrunk
  uint64_t wait_ms = 0;     // as in wait_of()
  bool is_failing = false;
  bool is_absent = false;    // Nobody has consumed or fetched for a minute, or the stated wait.
  bool is_draining = false;  // Work still waits much longer than usual, after trouble has ended.

  bool delays_work() const { return behind_ms + wait_ms > 0; }
};

/// Knows what is usual for one queue, and finds out whether its work waits much longer, fails much
/// more often or is lost much more often than that (monitor/README.md, "What needs action"). It has
/// no pointers, so a request can look at a copy, and only the recorder keeps what it has learnt.
struct QueueWatch {
  /// Says whether a queue has workers and work, without which it needs no watch.
  static bool is_needed(const QueueNumbers& numbers);
  Harm observe(const QueueNumbers& numbers, const WatchTerms& terms);
  /// For an exchange, only `loss` is in use.
  void observe_exchange(uint64_t now_ms, uint64_t routed, uint64_t dropped);
  /// Call this after a start, at which the counters have begun anew.
  void resume(uint64_t now_ms);

  uint64_t first_ms = 0, seen_ms = 0, day = 0;  // The days count from its first work.
  uint64_t acked_ms = 0;                        // when it last completed a job
  uint64_t resumed_ms = 0;  // the start of the broker, if it has excused the workers
  WaitGauge wait, away, behind, busy;
  ShareGauge failures, loss;

  // The backlog at the last step, when it last changed, and for how long it has grown until then.
  uint64_t backlog = 0, backlog_step_ms = 0, backlog_changed_ms = 0, grown_ms = 0;
  uint64_t loop_began_ms = 0, loop_last_ms = 0;
  uint64_t groups_down_ms = 0;   // when the breaker of a group was last open
  uint64_t others_since_ms = 0;  // Since then, tenants that are not down have had ready messages.
  uint64_t failed_in_a_row = 0, row_began_ms = 0;  // the deliveries since the last success
  /// The deliveries that have failed, and the messages that have run out of retries, since
  /// `failures` left 0.
  uint64_t failed = 0, exhausted = 0;
  // What most of the latest losses were.
  bool was_dead_lettered = false;
  DeathReason loss_reason = DeathReason::rejected;

  /// The queue's counters at the last look.
  struct Counts {
    uint64_t acked = 0, failed = 0, first_failed = 0, repeated = 0;
    uint64_t dead_lettered = 0, dropped = 0;
    uint64_t exhausted = 0, expired = 0, pushed_out = 0;  // of those two
  } counts;

 private:
  Moment begin_look(uint64_t now_ms, uint64_t stuck_after_ms, bool has_work);
  void observe_failures(const Moment& moment, const QueueNumbers& numbers, const Counts& more);
  void observe_loss(const Moment& moment, const ShareGauge::Rule& rule, const Counts& more);
  void observe_jobs(const Moment& moment, const QueueNumbers& numbers, const WatchTerms& terms,
                    Harm& harm);
  void observe_wait(const Moment& moment, const QueueNumbers& numbers, const WatchTerms& terms,
                    uint64_t acked, Harm& harm);
  uint64_t follow_other_tenants(const Moment& moment, uint64_t others, uint64_t acked);
  uint64_t follow_backlog(const Moment& moment, uint64_t size, uint64_t age_ms);
  uint64_t follow_loop(const Moment& moment, uint64_t repeated, bool has_work);
};

}  // namespace tarry::monitor
