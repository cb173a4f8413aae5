#include "queue/consumers/settlement.h"

#include <algorithm>
#include <utility>

#include "queue/flow/flow.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

/// A retry stays parked on the disk while it is out. If its requeue is free or the queue does not
/// count, no raised counter would replace that event, and a restart would make it a due retry
/// again.
void store_requeued_retries(Lane& lane, const SettleRun& settled, bool free = false) {
  if (!lane.may_be_return(settled.counter)) return;
  for (uint32_t i = 0; i < settled.run.count; ++i) {
    const Position position = nth_of(settled.run, i);
    if (lane.returns_out.find(position_key(position)))
      lane.log->requeue({position, 1}, free ? settled.counter : raised(settled.counter), true);
  }
}

bool gives_back(Outcome outcome) {
  return outcome != Outcome::ack && outcome != Outcome::auto_ack && outcome != Outcome::drop;
}

/// These messages will not be put back, so the lane can forget where they came from.
void forget_former_places(Lane& lane, const SettleRun& settled) {
  if (lane.paced) [[unlikely]]
    lane.paced->forget(settled.run);
  if (!lane.may_be_return(settled.counter)) return;
  lane.returns_out.erase(position_key(settled.run.first), settled.run.count);
  if (lane.returns_out.empty()) lane.uncounted_returns_out = false;
}

AttemptKind attempt_kind_of(const OwnWord& word) {
  if (word.overdue) return AttemptKind::timeout;
  return word.permanent ? AttemptKind::permanent : AttemptKind::retry;
}

void count_word(QueueCounters& counts, const OwnWord& word) {
  counts.add(Figure::free_returns, word.free);
  if (word.overdue) return counts.add(Figure::overdue);
  counts.add(Figure::rejected);
  counts.add(Figure::snoozed, word.free);
}

}  // namespace

void Settlement::settle(Outcome outcome, std::span<const SettleRun> runs) {
  if (queue_.gone()) return;
  queue_.refresh_time();
  if ((queue_.flow && outcome > Outcome::auto_ack) || queue_.ids) [[unlikely]] {
    for (const SettleRun& run : runs) settle_each(outcome, run);
  } else {
    if (queue_.flow) queue_.flow->note_successes(runs);
    const Return how{.delayed = retries_.delays(outcome)};
    for (const SettleRun& run : runs) settle_run(outcome, run, how);
  }
  if (unacked_ == 0) uncounted_out_ = false;
  queue_.schedule();
}

void Settlement::take_back(ConsumerId consumer, std::span<const Delivery> deliveries) {
  std::vector<SettleRun> runs;
  append_runs(runs, consumer, deliveries);
  settle(Outcome::not_delivered, runs);
}

inline void Settlement::count_work(const WorkDone& done, Outcome outcome) {
  if (outcome == Outcome::auto_ack || outcome > Outcome::drop) return;
  queue_.counts.add(Figure::worked, done.count);
  work_done_.count += done.count;
  if ((done.work_ms | done.busy_ms | done.held_ms) == 0) return;
  queue_.counts.add(Figure::worked_ms, done.work_ms);
  work_done_.work_ms += done.work_ms;
  if (outcome != Outcome::ack) return;  // A hang that ends in a failure must not become the norm.
  work_done_.busy_ms = std::max(work_done_.busy_ms, done.busy_ms);
  work_done_.held_ms = std::max(work_done_.held_ms, done.held_ms);
}

/// Updates the counts of the queue and of the consumer, and returns the run's lane.
Lane& Settlement::count_settled(const SettleRun& settled, Outcome outcome) {
  Lane* lane = lanes_.find(settled.lane);
  TARRY_INVARIANT(lane != nullptr && settled.run.count > 0);
  const uint32_t count = settled.run.count;
  unacked_ -= std::min<uint64_t>(unacked_, count);
  unacked_bytes_ =
      unacked_ == 0 ? 0 : unacked_bytes_ - std::min(unacked_bytes_, settled.body_bytes);
  if (Consumer* consumer = consumers_.find(settled.consumer)) {
    if (!consumer->request.no_ack)
      count_work(consumer->workload.settle(settled, queue_.now_ms()), outcome);
    consumer->outstanding -= std::min(consumer->outstanding, count);
    consumers_.refresh(*consumer);
  } else if (Workload* workload = consumers_.other_workload(settled.consumer)) {
    const WorkDone done = workload->settle(settled, queue_.now_ms());
    // A consumer that has left hands back what it has not begun.
    if (outcome == Outcome::ack || settled.consumer == ConsumerId{}) count_work(done, outcome);
    consumers_.settled_after_leaving(settled.consumer, count);
  }
  return *lane;
}

/// A queue that does not count deliveries writes nothing for a requeue, and so keeps no history.
void Settlement::note_attempts(Outcome outcome, const SettleRun& settled) {
  if (!queue_.counts_deliveries()) return;
  switch (outcome) {
    case Outcome::reject_requeue:
      return note_attempts(AttemptKind::reject, settled);
    case Outcome::nack_requeue:
      return note_attempts(AttemptKind::nack, settled);
    case Outcome::drop:
      if (!may_halt() && !queue_.has_dead_letter_exchange()) return;
      return note_attempts(AttemptKind::permanent, settled);
    case Outcome::channel_closed:
    case Outcome::stopped:
      return note_attempts(AttemptKind::channel_closed, settled);
    case Outcome::recovered:
      return note_attempts(AttemptKind::recover, settled);
    case Outcome::timed_out:
      return note_attempts(AttemptKind::timeout, settled);
    default:
      return;
  }
}

/// Call this before count_settled(), which may forget the name of a consumer that has left.
void Settlement::note_attempts(AttemptKind kind, const SettleRun& settled, std::string_view error) {
  if (queue_.disk_refuses()) return;
  const std::string attempt =
      encode_attempt(raised(settled.counter), queue_.shard.clock().system_now().floor_ms(), kind,
                     consumers_.name_of(settled.consumer), error);
  has_late_attempts_ |= !add_attempt(lanes_.at(settled.lane), settled.run, attempt);
}

void Settlement::store_attempts() {
  if (queue_.disk_refuses()) return queue_.watch_disk();
  has_late_attempts_ = false;
  for (Lane* lane : lanes_.all()) has_late_attempts_ |= !store_late_attempts(*lane);
}

/// Splits the run where the fate of its messages changes.
void Settlement::settle_each(Outcome outcome, const SettleRun& settled) {
  const bool undone = outcome >= Outcome::cut_off;
  // Clients hand back what they have prefetched after they have cancelled (flow-spec 26).
  const bool orderly = outcome == Outcome::stopped ||
                       ((outcome == Outcome::reject_requeue || outcome == Outcome::nack_requeue ||
                         outcome == Outcome::recovered) &&
                        settled.consumer != ConsumerId{} && !consumers_.find(settled.consumer));
  const bool lost = orderly || outcome == Outcome::channel_closed || outcome == Outcome::timed_out;
  const Ending ending{.success = outcome == Outcome::ack || outcome == Outcome::auto_ack,
                      .comes_back = gives_back(outcome) && !undone,
                      .failure = retries_.delays(outcome),
                      .lost = lost,
                      .by_consumer = !lost && !undone,
                      .orderly = orderly,
                      .at_limit = has_reached_limit(settled)};
  const Lane& lane = lanes_.at(settled.lane);
  const auto fate_of = [&](const Position& position) -> Return {
    if (lane.is_withdrawn(position)) return {.withdrawn = true};
    if (!queue_.flow) return {.delayed = ending.failure};
    return queue_.flow->note_settled(settled.lane, position, settled.consumer, ending);
  };
  const auto settle_part = [&](const SettleRun& part, Return fate) {
    fate.withdrawn ? end_withdrawn(outcome, part) : settle_run(outcome, part, fate);
  };
  SettleRun rest = settled;
  Return how;
  for (uint32_t i = 0, same = 0; i < settled.run.count; ++i, ++same) {
    const Position position = nth_of(settled.run, i);
    const Return before = std::exchange(how, fate_of(position));
    if (same == 0 || how == before) continue;
    SettleRun part = rest;
    part.run.count = std::exchange(same, 0);
    part.body_bytes = rest.body_bytes / rest.run.count * part.run.count;
    rest.run = {position, rest.run.count - part.run.count};
    rest.body_bytes -= part.body_bytes;
    settle_part(part, before);
  }
  settle_part(rest, how);
}

/// This only ends the deliveries, and is neither a failure nor a success (job-spec 10).
void Settlement::end_withdrawn(Outcome outcome, const SettleRun& settled) {
  Lane& lane = count_settled(settled, outcome);
  forget_former_places(lane, settled);
  for (uint32_t i = 0; i < settled.run.count; ++i) {
    const Position position = nth_of(settled.run, i);
    if (queue_.flow)
      queue_.flow->note_settled(lane.number, position, settled.consumer, {.by_consumer = true});
    lane.release_withdrawn(position);
  }
  // A worker that replaces its own job before it acknowledges must not look stalled.
  if (outcome == Outcome::ack) queue_.counts.add(Figure::acked_manually, settled.run.count);
  if (outcome <= Outcome::auto_ack) queue_.counts.add(Figure::acked, settled.run.count);
}

void Settlement::settle_run(Outcome outcome, const SettleRun& settled, Return how) {
  if (outcome > Outcome::auto_ack) note_attempts(outcome, settled);
  Lane& lane = count_settled(settled, outcome);
  if (outcome == Outcome::not_delivered || outcome == Outcome::put_back)
    return put_back(lane, settled);
  if (outcome == Outcome::cut_off) how = {.free = true};
  if (gives_back(outcome) && (how.free ? !how.delayed : !queue_.counts_deliveries()))
    store_requeued_retries(lane, settled, how.free);
  forget_former_places(lane, settled);
  switch (outcome) {
    case Outcome::ack:
      queue_.counts.add(Figure::acked_manually, settled.run.count);
      [[fallthrough]];
    case Outcome::auto_ack:
      queue_.counts.add(Figure::acked, settled.run.count);
      return lane.log->settle(settled.run);
    case Outcome::drop:
      queue_.counts.add(Figure::rejected, settled.run.count);
      if (may_halt()) return give_back(lane, outcome, settled, {});
      return dead_letters_.kill(lane, settled.run, DeathReason::rejected, shown_count(settled));
    case Outcome::reject_requeue:
    case Outcome::nack_requeue:
      queue_.counts.add(Figure::rejected, settled.run.count);
      [[fallthrough]];
    case Outcome::channel_closed:
    case Outcome::stopped:
    case Outcome::recovered:
    case Outcome::timed_out:
    case Outcome::cut_off:
      return give_back(lane, outcome, settled, how);
    case Outcome::not_delivered:
    case Outcome::put_back:
      return;
  }
}

bool Settlement::may_halt() const { return queue_.flow && queue_.flow->halts(); }

void Settlement::give_back(Lane& lane, Outcome outcome, const SettleRun& settled, Return how) {
  using Kind = Retries::Kind;
  if (cannot_count()) [[unlikely]]
    return paced_.requeue(lane, settled.run, settled.counter, settled.body_bytes);
  if (outcome == Outcome::drop) return retries_.reject(lane, settled, Kind::dropped);
  if (how.delayed) return retries_.reject(lane, settled, how.free ? Kind::free : Kind::counted);
  if (how.free || !has_reached_limit(settled)) return requeue(lane, settled, how.free);
  if (may_halt()) return retries_.reject(lane, settled);
  dead_letters_.kill(lane, settled.run, DeathReason::delivery_limit, settled.counter);
}

void Settlement::settle(OwnWord word) {
  queue_.schedule();
  if (queue_.gone()) return answers_.confirm_settlement(word, Answers::Verdict::refused);
  queue_.refresh_time();
  const SettleRun& settled = word.delivery;
  const Position& position = settled.run.first;
  const Outcome outcome = word.overdue ? Outcome::timed_out : Outcome::reject_requeue;
  if (lanes_.at(settled.lane).is_withdrawn(position)) [[unlikely]] {
    end_withdrawn(outcome, settled);
    return answers_.confirm_settlement(word);
  }
  if (!word.free) note_attempts(attempt_kind_of(word), settled, word.error);
  if (word.free && !word.overdue) note_attempts(AttemptKind::snooze, settled);
  Lane& lane = count_settled(settled, outcome);
  const bool counts = !word.permanent && !word.free;
  const Ending ending{.comes_back = counts,
                      .failure = counts && queue_.settings().retry_enabled,
                      .by_consumer = !word.overdue,
                      .at_limit = has_reached_limit(settled)};
  const bool spared =
      queue_.flow &&
      queue_.flow->note_settled(settled.lane, position, settled.consumer, ending, word.error).free;
  const bool free = spared || word.free;
  if (!word.permanent && !word.delay_ms && !free && !queue_.counts_deliveries())
    store_requeued_retries(lane, settled);
  forget_former_places(lane, settled);
  count_word(queue_.counts, word);
  if (word.permanent && !may_halt()) {
    dead_letters_.kill_and_log(lane, position, DeathReason::rejected, shown_count(settled),
                               word.error);
  } else if (cannot_count()) [[unlikely]] {
    paced_.requeue(lane, settled.run, settled.counter, settled.body_bytes);
    // A positive confirm would promise that the counter, the delay and the error text are stored.
    return answers_.confirm_settlement(word, Answers::Verdict::refused);
  } else if (queue_.settings().retry_enabled || word.delay_ms) {
    // The consumer asks for a retry explicitly, so x-delayed-retry-type does not apply. A delay
    // that the session has accepted holds even if retries have been turned off since.
    using Kind = Retries::Kind;
    const Kind kind = word.permanent ? Kind::dropped : free ? Kind::free : Kind::counted;
    return retries_.reject(lane, std::move(word), kind);
  } else if (!free && has_reached_limit(settled)) {
    dead_letters_.kill_and_log(lane, position, DeathReason::delivery_limit, settled.counter,
                               word.error);
  } else {
    lane.log->note_error(position, word.error);
    requeue(lane, settled, free);
  }
  answers_.confirm_settlement(word);
}

bool Settlement::has_reached_limit(const SettleRun& settled) const {
  const auto& limit = queue_.settings().delivery_limit;
  return limit && settled.counter >= *limit;
}

/// A queue that does not count deliveries keeps the counter only in memory. It is needed for the
/// redelivered flag, and for a limit or retries that an operator sets later.
void Settlement::requeue(Lane& lane, const SettleRun& settled, bool free) {
  const uint32_t counter = free ? settled.counter : raised(settled.counter);
  Ticket ticket = 0;
  if (queue_.counts_deliveries() && (!free || (uncounted_out_ && counter > 0)))
    ticket = store_counter(lane, settled.run, counter);
  else
    lane.log->requeue(settled.run, counter, false);
  for (uint32_t i = 0; free && i < settled.run.count; ++i)
    lane.log->note_free_return(nth_of(settled.run, i), counter);
  add_requeued(lane, {settled.run, counter, true, settled.body_bytes, ticket});
}

/// A counter must be on the disk before a client sees it (retry-spec 16), so the run may be
/// delivered only when the returned ticket has passed.
Ticket Settlement::store_counter(Lane& lane, const Run& run, uint32_t counter) {
  lane.log->requeue(run, counter, true);
  return queue_.identity.durable ? queue_.store.ticket() : 0;
}

void Settlement::begin_counting() {
  uncounted_out_ = unacked_ > 0;
  for (Lane* lane : lanes_.all()) {
    lane->requeued.store_counters(
        [&](const Run& run, uint32_t counter) { return store_counter(*lane, run, counter); });
  }
}

/// Returns each message to the place that it was taken from, with its counter unchanged.
void Settlement::put_back(Lane& lane, const SettleRun& settled) {
  const uint32_t counter = settled.counter;
  lane.log->requeue(settled.run, counter, false);
  const bool maybe_paced = lane.paced && lane.paced->in_use();
  if (!maybe_paced && !lane.may_be_return(counter)) {
    lanes_.note_no_delivery(lane, settled.run, counter);
    return put_back_requeued(lane, settled.run, counter, settled.body_bytes);
  }
  const uint64_t each = settled.body_bytes / settled.run.count;
  for (uint32_t i = 0; i < settled.run.count; ++i) {
    const Position position = nth_of(settled.run, i);
    if (maybe_paced && lane.paced->put_back({{position, 1}, counter, true, each, 0})) {
      expiry_.watch_requeued(lane, {position, 1});
      continue;
    }
    lanes_.note_no_delivery(lane, {position, 1}, counter);
    const auto out = lane.returns_out.find(position_key(position));
    if (!out) {
      put_back_requeued(lane, {position, 1}, counter, each);
      continue;
    }
    lane.returns.add(*out, {position, counter, static_cast<uint32_t>(each)});
    expiry_.watch_returned(lane, position, *out);
    lane.returns_out.erase(position_key(position));
  }
}

void Settlement::put_back_requeued(Lane& lane, const Run& run, uint32_t counter,
                                   uint64_t body_bytes) {
  const bool maybe_unstored = uncounted_out_ && counter > 0 && queue_.counts_deliveries();
  const Ticket ticket = maybe_unstored ? store_counter(lane, run, counter) : 0;
  add_requeued(lane, {run, counter, counter > 0, body_bytes, ticket});
}

void Settlement::add_requeued(Lane& lane, const RequeuedRuns::Entry& entry) {
  lane.add_requeued(entry);
  expiry_.watch_requeued(lane, entry.run);
}

}  // namespace tarry
