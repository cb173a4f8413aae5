#include "queue/consumers/settlement.h"

#include <algorithm>
#include <utility>

#include "queue/flow/flow.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

/// Chance and deployments rarely bring one message back more often than this.
constexpr uint32_t kUsualRequeuesMax = 10, kUsualLossesMax = 2;

AttemptKind attempt_kind_of(const OwnWord& word) {
  if (word.overdue) return AttemptKind::timeout;
  return word.permanent ? AttemptKind::permanent : AttemptKind::retry;
}

void count_failures(QueueCounters& counts, const SettleRun& settled) {
  counts.add(Figure::failed, settled.run.count);
  if (settled.counter == 0) counts.add(Figure::first_failed, settled.run.count);
}

void count_word(QueueCounters& counts, const OwnWord& word) {
  counts.add(Figure::free_returns, word.free);
  if (word.overdue || (!word.free && !word.permanent)) count_failures(counts, word.delivery);
  if (word.overdue) return counts.add(Figure::overdue);
  counts.add(Figure::rejected);
  counts.add(Figure::snoozed, word.free);
}

/// Splits `count` messages off the run.
SettleRun take_front(SettleRun& rest, uint32_t count) {
  SettleRun part = rest;
  part.run.count = count;
  part.body_bytes = rest.body_bytes / rest.run.count * count;
  rest.run = {nth_of(rest.run, count), rest.run.count - count};
  rest.body_bytes -= part.body_bytes;
  return part;
}

constexpr uint64_t kPacedPerCheck = 100;
constexpr uint64_t kPacedLogMs = 10'000;

}  // namespace

void PacedRequeues::requeue(Lane& lane, const Run& run, uint32_t counter, uint64_t body_bytes) {
  if (!lane.is_pacing() || !lane.has_paced()) lane.allow_paced(0);
  lane.put_back({.run = run, .counter = counter, .place = Place::paced, .body_bytes = body_bytes});

  unlogged_ += run.count;
  if (queue_.now_ms() < last_log_ms_ + kPacedLogMs) return;
  last_log_ms_ = queue_.now_ms();
  queue_.home.impl().log->warn(
      "{}: the disk is full or writes to it fail, so {} message(s) were requeued without delay and "
      "without counting the attempt; their redeliveries are paced",
      queue_.label(), std::exchange(unlogged_, 0));
}

/// A requeue that was counted just before the store noticed the failure waits for a write that may
/// take hours, and blocks the messages behind it. It continues with its previous counter instead.
void PacedRequeues::pace_unstored_requeues(Lane& lane) {
  const CameBack& back = lane.came_back();
  for (auto one = back.from(0, false); one; one = back.from(one->end_key(), false)) {
    if (queue_.store.passed(one->ticket)) continue;
    const uint64_t body_bytes = lane.take(one->run.first, {}, one->run.count)->body_bytes;
    requeue(lane, one->run, one->counter - 1, body_bytes);
  }
}

void PacedRequeues::check_disk() {
  const bool refuses = queue_.disk_refuses();
  uint64_t paced_lanes = 0;
  for (Lane* lane : lanes_.all()) {
    if (refuses && queue_.waits_for_barrier()) pace_unstored_requeues(*lane);
    if (!refuses) lane->allow_paced(std::nullopt);
    if (lane->has_paced()) ++paced_lanes;
  }
  if (!refuses || paced_lanes == 0) return;
  // Other messages go first, or a slow consumer would never reach them. They run out, because the
  // queue accepts no publishes now.
  const uint64_t share =
      lanes_.unpaced() > 0 ? 0 : std::max<uint64_t>(kPacedPerCheck / paced_lanes, 1);
  for (Lane* lane : lanes_.all()) lane->allow_paced(share);
  queue_.watch_disk();
}

void Settlement::settle(Outcome outcome, std::span<const SettleRun> runs) {
  if (queue_.gone()) return;
  queue_.refresh_time();
  std::vector<SettleRun> counted;
  if (uncounted_out_ && outcome > Outcome::auto_ack && queue_.counts_deliveries()) [[unlikely]]
    runs = counted = without_uncounted(runs);
  if ((outcome > Outcome::auto_ack && (queue_.flow || queue_.settings().allows_looks)) ||
      queue_.withdrawals) [[unlikely]] {
    for (const SettleRun& run : queue_.flow ? runs : runs.first(0)) {
      if (const Ending ending = ending_of(outcome, run); ending.lost) {
        queue_.flow->begin_loss(runs, ending.orderly);
        break;
      }
    }
    for (const SettleRun& run : runs)
      settle_each(is_look(outcome, run) ? Outcome::cut_off : outcome, run);
  } else {
    if (queue_.flow) queue_.flow->note_successes(runs);
    const Return how{.delayed = retries_.delays(outcome)};
    for (const SettleRun& run : runs) settle_run(outcome, run, how);
  }
  if (unacked_ == 0) uncounted_out_ = false;
  queue_.schedule();
}

void Settlement::add_counts(std::span<Delivery> deliveries) const {
  for (Delivery& one : deliveries) {
    one.show_acquired = true;
    one.spared = lanes_.at(one.lane).spared(one.position, one.counter);
  }
}

void Settlement::mark_last_attempts(std::span<Delivery> deliveries) const {
  const QueueSettings& settings = queue_.settings();
  const uint64_t limit = settings.delivery_limit.value_or(UINT64_MAX);
  for (Delivery& one : deliveries) {
    if (one.counter >= limit) [[unlikely]]
      one.is_last = is_at_limit(settings, {.counter = one.counter, .spared = one.spared});
  }
  if (!settings.retry_enabled || !settings.retry.max_age_ms) return;
  for (Delivery& one : deliveries) one.is_last |= retries_.is_too_old(one.record);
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
    consumer->committing -= std::min(consumer->committing, count);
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
      if (!halts(queue_.settings()) && !queue_.has_dead_letter_exchange()) return;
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

/// A look comes back at once and does not count, like a delivery that was cut off.
bool Settlement::is_look(Outcome outcome, const SettleRun& settled) {
  return looks_.note_return(outcome, settled, consumers_.find(settled.consumer) != nullptr);
}

inline DeliveryEnd Settlement::end_of(Outcome outcome, const SettleRun& settled,
                                      const Position& position) const {
  DeliveryEnd end{outcome, settled.counter};
  if (queue_.identity.type != QueueType::quorum) return end;
  end.is_spared =
      queue_.tells_failures() && (outcome == Outcome::nack_requeue ||
                                  outcome == Outcome::recovered || outcome == Outcome::timed_out);
  end.spared = lanes_.at(settled.lane).spared(position, settled.counter);
  return end;
}

Ending Settlement::ending_of(Outcome outcome, const SettleRun& settled) {
  const bool undone = outcome >= Outcome::cut_off;
  const bool orderly = outcome == Outcome::stopped ||
                       ((outcome == Outcome::reject_requeue || outcome == Outcome::nack_requeue ||
                         outcome == Outcome::recovered) &&
                        has_cancelled(settled));
  const bool lost = orderly || outcome == Outcome::channel_closed || outcome == Outcome::timed_out;
  return {.success = outcome == Outcome::ack || outcome == Outcome::auto_ack,
          .comes_back = outcome > Outcome::auto_ack && outcome != Outcome::drop && !undone,
          .failure = retries_.delays(outcome),
          .lost = lost,
          .by_consumer = !lost && !undone,
          .orderly = orderly};
}

/// Splits the run where the fate of its messages changes.
void Settlement::settle_each(Outcome outcome, const SettleRun& settled) {
  Ending ending = ending_of(outcome, settled);
  SettleRun rest = settled;
  Return how;
  for (uint32_t i = 0, same = 0; i < settled.run.count; ++i, ++same) {
    const Position position = nth_of(settled.run, i);
    ending.at_limit = is_at_limit(queue_.settings(), end_of(outcome, settled, position));
    const Return before = std::exchange(how, weigh(settled, position, ending));
    if (same == 0 || how == before) continue;
    settle_run(outcome, take_front(rest, std::exchange(same, 0)), before);
  }
  settle_run(outcome, rest, how);
}

/// The end of a withdrawn message is neither a failure nor a success (job-spec 10).
Return Settlement::weigh(const SettleRun& settled, const Position& position, Ending ending,
                         std::string_view error) {
  const bool withdrawn = lanes_.at(settled.lane).is_withdrawn(position);
  Return how{.delayed = ending.failure};
  if (queue_.flow) {
    ending.retried = settled.counter > 0;
    how = queue_.flow->note_settled(settled.lane, position, settled.consumer,
                                    withdrawn ? Ending{.by_consumer = true} : ending, error);
  }
  return withdrawn ? Return{.withdrawn = true} : how;
}

void Settlement::count_return(Outcome outcome, const SettleRun& settled) {
  const uint32_t count = settled.run.count;
  if (outcome <= Outcome::drop) {
    queue_.counts.add(Figure::rejected, count);
    if (outcome != Outcome::drop && !has_cancelled(settled)) count_failures(queue_.counts, settled);
  } else if (outcome < Outcome::cut_off && settled.counter >= kUsualLossesMax) {
    queue_.counts.add(Figure::repeated, count);
  }
}

/// Clients hand back what they have prefetched after they have cancelled (flow-spec 26).
bool Settlement::has_cancelled(const SettleRun& settled) {
  return settled.consumer != ConsumerId{} && !consumers_.find(settled.consumer);
}

void Settlement::settle_run(Outcome outcome, const SettleRun& settled, Return how) {
  const bool acked = outcome <= Outcome::auto_ack;
  // Looks and deployments must not push the failures out of a history.
  const bool is_no_attempt = how == Return{.free = true} && ending_of(outcome, settled).orderly;
  if (!acked && !how.withdrawn && !is_no_attempt) note_attempts(outcome, settled);
  Lane& lane = count_settled(settled, outcome);
  if (acked) {  // A worker that replaces its own job before it acknowledges must not look stalled.
    if (outcome == Outcome::ack) queue_.counts.add(Figure::acked_manually, settled.run.count);
    queue_.counts.add(Figure::acked, settled.run.count);
    if (!how.withdrawn) {  // This is the quick path.
      lane.end_delivery(settled);
      return lane.settle(settled.run, EndCause::acked);
    }
  } else if (!how.withdrawn) {
    count_return(outcome, settled);
  }
  const bool cut_off = outcome == Outcome::cut_off;
  DeliveryEnd end = end_of(outcome, settled, settled.run.first);
  end.withdrawn = how.withdrawn;
  end.free = how.free || cut_off;
  end.delayed = (how.delayed || how.least_delay_ms > 0) && !cut_off;
  end.is_only_set_aside = !how.delayed;
  end.least_delay_ms = how.least_delay_ms;
  SettleRun rest = settled;
  // Neighbours with one counter may differ in their failures.
  const bool may_differ = queue_.identity.type == QueueType::quorum && settled.counter > 0;
  for (uint32_t i = 1, same = 1; may_differ && i < settled.run.count; ++i, ++same) {
    const uint32_t spared = lane.spared(nth_of(settled.run, i), settled.counter);
    if (spared == end.spared) continue;
    carry_out(lane, take_front(rest, std::exchange(same, 0)), end);
    end.spared = spared;
  }
  carry_out(lane, rest, end);
}

void Settlement::settle(OwnWord word) {
  queue_.schedule();
  if (queue_.gone()) return answers_.confirm_settlement(word, Answers::Verdict::refused);
  queue_.refresh_time();
  if (uncounted_out_) word.delivery = without_uncounted({&word.delivery, 1}).front();
  const SettleRun settled = word.delivery;
  const QueueSettings& settings = queue_.settings();
  const Outcome outcome = word.overdue ? Outcome::timed_out : Outcome::reject_requeue;
  const bool counts = !word.permanent && !word.free;
  // A missed deadline is a failure, unlike a consumer timeout.
  DeliveryEnd end = end_of(Outcome::reject_requeue, settled, settled.run.first);
  end.expects_more = word.expects_more;
  const Return how = weigh(settled, settled.run.first,
                           {.comes_back = counts,
                            .failure = counts && settings.retry_enabled,
                            .by_consumer = !word.overdue,
                            .at_limit = is_at_limit(settings, end)},
                           word.error);
  if (!how.withdrawn) {
    if (!word.free) note_attempts(attempt_kind_of(word), settled, word.error);
    if (word.free && !word.overdue) note_attempts(AttemptKind::snooze, settled);
    count_word(queue_.counts, word);
  }
  end.outcome = word.permanent ? Outcome::drop : outcome;
  end.by_word = true;
  end.withdrawn = how.withdrawn;
  end.free = how.free || word.free;
  // The consumer asks for a retry explicitly, so x-delayed-retry-type does not apply. A delay that
  // the session has accepted holds even if retries have been turned off since.
  end.delayed = (counts && !how.withdrawn ? how.delayed : settings.retry_enabled) || word.delay_ms;
  carry_out(count_settled(settled, outcome), settled, end, &word);
}

/// This comes before the counter is raised, so that no crash can lower what a client has seen.
inline void Settlement::store_failures(Lane& lane, const Run& run, const DeliveryEnd& end) const {
  if (queue_.identity.type != QueueType::quorum || end.free) return;
  const uint32_t earlier = end.earlier_failures();
  FailureLog(*lane.log).set_failures(run, end.is_spared ? earlier : raised(earlier),
                                     raised(end.counter));
}

void Settlement::carry_out(Lane& lane, const SettleRun& settled, DeliveryEnd end, OwnWord* word) {
  using Fate = DeliveryVerdict::Fate;
  end.uncountable = queue_.counts_deliveries() && queue_.disk_refuses();
  end.record_matters = expiry_.applies_to(lane) || (word && !word->published_hashes.empty());
  switch (const DeliveryVerdict verdict = judge(end, queue_.settings()); verdict.fate) {
    case Fate::undo:
      return lane.undo_delivery(settled);
    case Fate::end:
      retries_.end_delivered(lane, settled.run, verdict.cause, settled.counter, word);
      break;
    case Fate::requeue:
      if (word) lane.log->note_error(settled.run.first, word->error);
      store_failures(lane, settled.run, end);
      requeue(lane, settled, end.free);
      if (word) answers_.confirm_settlement(*word);
      break;
    case Fate::pace:
      paced_.requeue(lane, settled.run, settled.counter, settled.body_bytes);
      // A positive confirm would promise that the counter, the delay and the error text are stored.
      if (word) answers_.confirm_settlement(*word, Answers::Verdict::refused);
      break;
    case Fate::wait:
    case Fate::halt:
    case Fate::read:
      store_failures(lane, settled.run, end);
      retries_.reject(lane, settled, end, word);
  }
  lane.end_delivery(settled);
}

/// A queue that does not count deliveries keeps the counter only in memory. It is needed for the
/// redelivered flag, and to notice a loop of requeues.
void Settlement::requeue(Lane& lane, const SettleRun& settled, bool free) {
  const uint32_t counter = free ? settled.counter : raised(settled.counter);
  const bool store = !free && queue_.counts_deliveries();
  if (!free && counter > kUsualRequeuesMax) queue_.counts.add(Figure::repeated, settled.run.count);
  if (!store) lane.unpark(settled);
  if (!store && !free) lane.note_uncounted(settled);
  lane.put_back({settled.run, counter, Place::requeued, Past::delivered, false, settled.body_bytes},
                store);
  for (uint32_t i = 0; free && i < settled.run.count; ++i)
    lane.log->note_free_return(nth_of(settled.run, i), counter);
}

void Settlement::begin_counting() {
  uncounted_out_ = unacked_ > 0;
  for (Lane* lane : lanes_.all()) lane->begin_counting();
}

std::vector<SettleRun> Settlement::without_uncounted(std::span<const SettleRun> runs) {
  std::vector<SettleRun> out;
  for (SettleRun rest : runs) {
    while (rest.run.count > 0) {
      SettleRun one = take_front(rest, 1);
      one.counter = lanes_.at(one.lane).take_counted(one.run.first, one.counter);
      if (out.empty() || !out.back().join(one, false)) out.push_back(one);
    }
  }
  return out;
}

}  // namespace tarry
