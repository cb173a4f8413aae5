// Makes a queue's end, and the replies of a transient queue, wait for unfinished moves
// (docs/dead-letters.md). Until the source's drop is durable, only the target's record shows that a
// message has moved. If that record went first, a crash would repeat the move.
#include <algorithm>
#include <utility>

#include "queue/queue_actor.h"
#include "queue/queue_shard_impl.h"

namespace tarry {
namespace {

// A source may never close a move that a disk error has interrupted, so the wait has a limit.
constexpr uint64_t kSourcePatienceMs = 10'000;

}  // namespace

bool QueueActor::waits_for_sources() const {
  return !ending() || now_floor_ms_ < ending_since_ms_ + kSourcePatienceMs;
}

bool QueueActor::moves_unfinished() {
  if (disk_error()) return false;  // Deleting the queue may be the way to repair the disk.
  if (dying_count_ + moves_.size() + errand_moves_.size() > 0) return true;
  if (settings_.dead_letter_exchange && !late_rejects_.empty()) return true;
  if (held_count() > 0 && !holds() && !held_for_disk_) return true;
  const auto drops = [](const DurableBatch& batch) { return !batch.dropped_moves.empty(); };
  if (drops(next_durable_) || std::any_of(durable_.begin(), durable_.end(), drops)) return true;
  return waits_for_sources() && std::ranges::any_of(lanes_, [](const auto& lane) {
           return lane && lane->log->has_open_moves();
         });
}

/// Returns true if the queue has lost its last consumer and cannot be auto-deleted in this turn.
bool QueueActor::auto_delete_must_wait() {
  return removing_ && consumers_.count() == 0 && moves_unfinished();
}

/// Ends the queue at once if it can. Otherwise the queue stops accepting and delivering messages,
/// and requests get their answers when it has ended.
void QueueActor::begin_ending() {
  if (!moves_unfinished()) return end_of_life();
  ending_since_ms_ = now_floor_ms_;
  ++home_.impl().ending_count;
  schedule();
}

/// Replaces the usual end of a turn while the queue is ending.
void QueueActor::continue_ending() {
  run_late_rejects();
  if (companion_) companion_->pause();
  if (held_ && !holds()) try_held();
  pump_moves();
  old_dying_runs_ = dying_.size();
  if (moves_unfinished()) {
    ask_barrier();
    send_confirms(std::exchange(confirms_, {}));
    return watch_disk();
  }
  end_of_life();
  publish_figures();
  QueueShard::Impl& shard = home_.impl();
  if (--shard.ending_count == 0) shard.resume_stop();
}

/// A transient queue stores nothing, so a purge or a commit is final only when the sources have
/// durably dropped the messages that they moved here.
void QueueActor::delay_replies_for_sources() {
  if (!next_durable_.replies.empty()) {
    DelayedReplies delayed{{}, {}, now_floor_ms_ + kSourcePatienceMs};
    for (const auto& lane : lanes_) {
      if (const auto last = lane ? lane->open_arrivals.last() : std::nullopt)
        delayed.last_arrivals.emplace_back(lane->number, *last);
    }
    if (delayed.last_arrivals.empty() && delayed_replies_.empty()) return;
    delayed.replies.swap(next_durable_.replies);
    delayed_replies_.push_back(std::move(delayed));
  }
  const auto is_open = [this](const auto& last) {
    return find_lane(last.first)->open_arrivals.first().value_or(UINT64_MAX) <= last.second;
  };
  while (!delayed_replies_.empty()) {
    const DelayedReplies& first = delayed_replies_.front();
    if (now_floor_ms_ < first.until_ms && !disk_error() &&
        std::ranges::any_of(first.last_arrivals, is_open))
      return watch_disk();
    release_delayed_replies();
  }
}

void QueueActor::release_delayed_replies() {
  std::ranges::move(delayed_replies_.front().replies, std::back_inserter(next_durable_.replies));
  delayed_replies_.pop_front();
}

}  // namespace tarry
