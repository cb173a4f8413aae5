#pragma once

#include <algorithm>
#include <tuple>
#include <vector>

#include "tarrymq/broker/management/queues.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/monitor/queue_watch.h"

namespace tarry::monitor {

/// What the counts of causes tell about one queue.
struct QueueFailures {
  /// The messages of one state in all rows.
  struct Sum {
    uint64_t count = 0, first_ms = 0, last_ms = 0;
    const CauseRow* top = nullptr;
  };
  enum class State : uint8_t { retrying, dead, dropped };

  /// Of the causes that have occurred since `lately_ms`, the top one is that which has a text, has
  /// begun only after `since_ms`, and has the most messages. If there is none, it is the top one of
  /// the rest.
  Sum sum(State state, uint64_t since_ms, uint64_t lately_ms) const {
    Sum sum;
    std::tuple<bool, bool, bool, uint64_t> top_rank{};
    for (const CauseRow* row : rows) {
      const uint64_t count = state == State::retrying ? row->waiting - row->snoozed
                             : state == State::dead   ? row->dead
                                                      : row->dropped;
      if (count == 0) continue;
      const uint64_t last_ms = state == State::dead ? row->last_dead_ms : row->last_ms;
      sum.count += count;
      sum.last_ms = std::max(sum.last_ms, last_ms);
      if (row->first_ms != 0 && (sum.first_ms == 0 || row->first_ms < sum.first_ms))
        sum.first_ms = row->first_ms;
      const std::tuple rank(last_ms >= lately_ms, !row->example.empty(),
                            row->first_ms >= since_ms && count >= kNewCauseMessagesMin, count);
      if (rank <= top_rank) continue;
      top_rank = rank;
      sum.top = row;
    }
    return sum;
  }

  std::vector<const CauseRow*> rows;  // of the messages that have failed in it
  const CauseRow* breaker = nullptr;  // the cause of its open breakers
  bool holds_dead = false;            // It stores dead letters.
  bool holds_failed = false;          // Not all of them have merely expired.
  bool is_losing = false;             // Its dead letters have a concern that needs action.
};

/// Returns the messages that a queue has to deliver, now or after a retry's delay.
uint64_t backlog_of(const QueueNumbers& numbers);

/// One look at a queue. A queue without workers has an empty watch and no harm.
struct WatchedQueue {
  const QueueSummary& queue;
  const QueueFailures& failures;
  const WatchTerms& terms;
  const QueueWatch& watch;
  const Harm& harm;
};

/// Puts into words how the work of a queue waits, fails and is lost.
void find_harm_concerns(const WatchedQueue& one, const TakeConcern& take);

}  // namespace tarry::monitor
