#include "tarrymq/monitor/queue_watch.h"

#include <algorithm>
#include <utility>

#include "tarrymq/monitor/samples.h"

namespace tarry::monitor {
namespace {

constexpr uint64_t kMinuteMs = 60'000, kWatchDayMs = 24 * 60 * kMinuteMs;
constexpr uint64_t kPatienceMsMax = 5 * kMinuteMs;
/// A pause is deliberate, and needs action only if it may have been forgotten.
constexpr uint64_t kPauseMsMax = 60 * kMinuteMs;

/// A failed job is retried, so a few more than usual do no harm. An outage never becomes usual, and
/// neither does the loss of nearly all jobs. An exchange may well have no listener at times.
constexpr ShareGauge::Rule kFailureRule{0.1, 0.75, false};
constexpr ShareGauge::Rule kLossRule{0.02, 0.75}, kUnroutableRule{0.02, 1};

uint64_t patience_of(uint64_t stuck_after_ms) {
  return stuck_after_ms == 0 ? kPatienceMsMax : std::min(stuck_after_ms, kPatienceMsMax);
}

/// On its first day, a queue has not yet shown how long its jobs and breaks are.
uint64_t allowance_at(const Moment& moment) {
  return moment.now_ms < moment.first_day_end_ms ? 2 : 1;
}

/// Returns twice the usual time, but for a long one only ten minutes or a fifth more.
uint64_t limit_for(uint64_t usual_ms) {
  return usual_ms + std::min(usual_ms, std::max(10 * kMinuteMs, usual_ms / 5));
}

QueueWatch::Counts counts_of(const QueueNumbers& numbers) {
  const auto ended = [&numbers](DeathReason reason) {
    return numbers.of_reason(Figure::dead_lettered, reason) +
           numbers.of_reason(Figure::dropped, reason);
  };
  return {numbers[Figure::acked],
          numbers[Figure::failed],
          numbers[Figure::first_failed],
          numbers[Figure::repeated],
          numbers[Figure::dead_lettered],
          numbers[Figure::dropped],
          ended(DeathReason::delivery_limit) + ended(DeathReason::max_age),
          ended(DeathReason::expired),
          ended(DeathReason::maxlen)};
}

/// Replaces `last`, and returns the growth.
QueueWatch::Counts advance(QueueWatch::Counts& last, const QueueWatch::Counts& now) {
  using Counts = QueueWatch::Counts;
  Counts more;
  for (const auto count : {&Counts::acked, &Counts::failed, &Counts::first_failed,
                           &Counts::repeated, &Counts::dead_lettered, &Counts::dropped,
                           &Counts::exhausted, &Counts::expired, &Counts::pushed_out})
    more.*count = now.*count - std::min(now.*count, last.*count);
  last = now;
  return more;
}

}  // namespace

uint64_t wait_of(const QueueNumbers& numbers, uint64_t now_ms, bool may_be_held) {
  const bool has_ready = numbers[Figure::ready] + numbers[Figure::feed_backlog] > 0;
  return std::max(has_ready ? figure_age_ms(numbers[Figure::ready_since_ms], now_ms) : 0,
                  may_be_held ? 0 : figure_age_ms(numbers[Figure::buffered_since_ms], now_ms));
}

bool QueueWatch::is_needed(const QueueNumbers& numbers) {
  const bool had_consumer = numbers[Figure::consumers] + numbers[Figure::consumer_left_ms] > 0;
  return numbers[Figure::acked] + numbers[Figure::unacked] > 0 ||
         (had_consumer && numbers[Figure::ready] + numbers[Figure::rejected] > 0);
}

Moment QueueWatch::begin_look(uint64_t now_ms, uint64_t stuck_after_ms, bool has_work) {
  if (first_ms == 0) first_ms = seen_ms = now_ms;
  now_ms = std::max(now_ms, seen_ms);  // A request may have read the clock before the recorder.
  if (const uint64_t today = (now_ms - first_ms) / kWatchDayMs; has_work && today != day) {
    day = today;
    for (Usual* usual :
         {&wait.usual, &away.usual, &behind.usual, &busy.usual, &failures.usual, &loss.usual})
      usual->begin_day();
  }
  return {now_ms, std::exchange(seen_ms, now_ms), first_ms + kWatchDayMs,
          patience_of(stuck_after_ms)};
}

/// It counts jobs and not deliveries, because one bad job may fail many times. If a job that comes
/// back at once keeps all others from being tried, those count as failed.
void QueueWatch::observe_failures(const Moment& moment, const QueueNumbers& numbers,
                                  const Counts& more) {
  if (failures.level == 0) failed = exhausted = 0;
  failed += more.failed;
  exhausted += more.exhausted;
  if (failed_in_a_row == 0) row_began_ms = moment.before_ms;
  const bool was_calm = failures.level == 0;
  failures.observe(moment, kFailureRule, more.first_failed, more.acked);
  failed_in_a_row = more.acked > 0 ? 0 : failed_in_a_row + more.failed;
  const uint64_t blocked = std::min(failed_in_a_row, numbers[Figure::ready]);
  if (more.failed > 0 && static_cast<double>(blocked) >= ShareGauge::kExcess)
    failures.raise(moment);
  if (numbers[Figure::workers_failing] > 0) failures.reset();  // They have a finding of their own.
  if (numbers[Figure::groups_breaker_open] > 0) groups_down_ms = moment.now_ms;
  // The first failures may have been those of retries.
  if (was_calm && failed_in_a_row > 0 && row_began_ms + moment.step_ms() >= moment.before_ms)
    failures.since_ms = row_began_ms;
  // An outage goes on in an empty queue if its jobs have only just died.
  const bool is_empty = messages_at_hand(numbers) + messages_waiting(numbers) == 0;
  // In a partial outage, a quiet queue is often empty between its failures.
  const bool is_over =
      failures.is_raised ? more.failed == 0 : failures.last_ms + kMinuteMs <= moment.now_ms;
  if (is_empty && is_over && (exhausted == 0 || failures.last_ms + kRecentMs <= moment.now_ms) &&
      (failures.is_raised || exhausted == 0)) {
    failures.reset();
    failed_in_a_row = 0;
  }
}

void QueueWatch::observe_loss(const Moment& moment, const ShareGauge::Rule& rule,
                              const Counts& more) {
  if (loss.is_raised && loss.last_ms + kRecentMs <= moment.now_ms) loss.reset();
  loss.observe(moment, rule, more.dead_lettered + more.dropped, more.acked);
  const uint64_t all = more.dead_lettered + more.dropped;
  if (all == 0) return;
  was_dead_lettered = 2 * more.dead_lettered >= all;
  loss_reason = 2 * more.exhausted > all    ? DeathReason::delivery_limit
                : 2 * more.expired > all    ? DeathReason::expired
                : 2 * more.pushed_out > all ? DeathReason::maxlen
                                            : DeathReason::rejected;
}

/// Returns for how much longer the backlog has grown or stood still than it has shrunk. Unlike the
/// age of its oldest message, that stays small while workers get through a batch of any size.
uint64_t QueueWatch::follow_backlog(const Moment& moment, uint64_t size, uint64_t age_ms) {
  if (age_ms < moment.step_ms() / 4) {
    backlog = size;
    backlog_step_ms = backlog_changed_ms = moment.now_ms;
    return grown_ms = 0;
  }
  if (backlog_step_ms == 0) backlog_changed_ms = moment.now_ms;
  if (moment.now_ms >= backlog_step_ms + moment.step_ms()) {
    backlog_step_ms = moment.now_ms;
    if (const uint64_t before = std::exchange(backlog, size); before != size) {
      const uint64_t ms = moment.now_ms - std::exchange(backlog_changed_ms, moment.now_ms);
      grown_ms = size > before ? grown_ms + ms : grown_ms - std::min(grown_ms, ms);
    }
  }
  return grown_ms + moment.now_ms - backlog_changed_ms;
}

uint64_t QueueWatch::follow_loop(const Moment& moment, uint64_t repeated, bool has_work) {
  if (repeated > 0) {
    if (loop_began_ms == 0) loop_began_ms = moment.before_ms;
    loop_last_ms = moment.now_ms;
    return loop_last_ms - loop_began_ms;
  }
  // Until a job succeeds, the workers may merely be down between two crashes.
  const uint64_t gap_ms_max = acked_ms < loop_last_ms ? 3 * moment.patience_ms
                              : has_work              ? moment.patience_ms / 2
                                                      : 0;
  if (loop_last_ms + gap_ms_max < moment.now_ms) loop_began_ms = loop_last_ms = 0;
  return loop_last_ms - loop_began_ms;
}

void QueueWatch::observe_jobs(const Moment& moment, const QueueNumbers& numbers,
                              const WatchTerms& terms, Harm& harm) {
  // The queue's own figure has only work that has succeeded, or else half of its deadline.
  const uint64_t longest_ms = numbers[Figure::longest_work_ms];
  const uint64_t busy_ms =
      terms.may_be_held ? 0 : figure_age_ms(numbers[Figure::busy_since_ms], moment.now_ms);
  const uint64_t limit_ms =
      std::max({allowance_at(moment) * terms.stuck_after_ms, limit_for(busy.usual_ms()),
                counts.acked == 0 ? 2 * longest_ms : 0});
  if (terms.stuck_after_ms != 0 && busy_ms >= limit_ms) harm.stuck_ms = busy_ms;
  busy.observe(moment, {busy_ms, harm.stuck_ms != 0 || wait.was_alarming, false, longest_ms});
}

/// The oldest message says nothing while a tenant is down, so this estimates the wait of the
/// `others` from how long there have been some, and from how many jobs were `acked` in this step.
uint64_t QueueWatch::follow_other_tenants(const Moment& moment, uint64_t others, uint64_t acked) {
  if (others == 0 || others_since_ms == 0) others_since_ms = others == 0 ? 0 : moment.now_ms;
  if (others == 0) return 0;
  return std::min(moment.now_ms - others_since_ms,
                  acked == 0 ? UINT64_MAX : (moment.now_ms - moment.before_ms) * others / acked);
}

void QueueWatch::observe_wait(const Moment& moment, const QueueNumbers& numbers,
                              const WatchTerms& terms, uint64_t acked, Harm& harm) {
  const bool has_tenants_down = numbers[Figure::tenants_down] != 0;
  const uint64_t ready = numbers[Figure::ready];
  const uint64_t held =
      has_tenants_down
          ? std::min(ready, numbers[Figure::held_back] + numbers[Figure::groups_breaker_open])
          : 0;
  // Other trouble has a finding of its own, which also stands for the backlog that it causes.
  const bool is_explained =
      harm.stuck_ms + harm.looping_ms > 0 ||
      numbers[Figure::breaker_open] + numbers[Figure::groups_halted] > 0 ||
      (!has_tenants_down && (harm.is_failing || numbers[Figure::groups_breaker_open] > 0));
  const bool is_paused = numbers[Figure::paused] != 0;
  uint64_t age_ms = terms.is_parked ? 0 : wait_of(numbers, moment.now_ms, terms.may_be_held);
  const uint64_t others_ms =
      follow_other_tenants(moment, has_tenants_down ? ready - held : 0, acked);
  if (has_tenants_down) age_ms = std::min(age_ms, others_ms);
  const bool has_worker = numbers[Figure::consumers] + numbers[Figure::unacked] > 0;
  const uint64_t undone_ms = std::min(age_ms, moment.now_ms - std::max(acked_ms, resumed_ms));
  const uint64_t left_ms = numbers[Figure::consumer_left_ms];
  const uint64_t absent_ms = has_worker ? 0
                             : left_ms == 0
                                 ? undone_ms
                                 : std::min(undone_ms, figure_age_ms(left_ms, moment.now_ms));
  harm.is_absent = absent_ms >= std::min(moment.step_ms(), terms.max_wait_ms.value_or(UINT64_MAX));
  // Workers that are away do not fall behind. One that has come and gone without finishing a job
  // does not end their absence.
  const uint64_t away_ms = absent_ms >= moment.patience_ms / 2 ? undone_ms : 0;
  const bool is_excused = is_explained || is_paused || away_ms > 0;
  const uint64_t behind_ms =
      follow_backlog(moment, messages_at_hand(numbers) - held + numbers[Figure::feed_backlog],
                     is_excused ? 0 : age_ms);
  const uint64_t patience_ms = allowance_at(moment) * moment.patience_ms;
  // With long jobs, a message may have to wait for one to end. Jobs that have only today become
  // long are no excuse. Batches differ in size.
  const double job_ms = busy.usual.value(moment.now_ms >= moment.first_day_end_ms ? 1 : 0);
  const uint64_t least_ms = std::max(patience_ms, limit_for(static_cast<uint64_t>(job_ms)));
  const uint64_t limit_ms = std::max(least_ms, 2 * wait.usual_ms());
  // A running job that is as old as the wait, or a loop, will soon have a finding that says more.
  const bool may_get_stuck =
      terms.stuck_after_ms != 0 && terms.stuck_after_ms <= kPatienceMsMax && !terms.may_be_held &&
      age_ms < figure_age_ms(numbers[Figure::busy_since_ms], moment.now_ms) + moment.step_ms();
  const bool may_loop = loop_last_ms != 0 && loop_last_ms + moment.step_ms() > moment.now_ms;
  if (!is_explained && (terms.max_wait_ms || is_paused)) {
    if (age_ms >= terms.max_wait_ms.value_or(std::max(limit_ms, kPauseMsMax)))
      harm.wait_ms = age_ms;
  } else if (!is_explained && (wait.was_alarming || !(may_get_stuck || may_loop))) {
    if (behind_ms >= std::max(least_ms, limit_for(behind.usual_ms())) &&
        age_ms >= moment.patience_ms / 2)
      harm.behind_ms = behind_ms;
    // A first batch may take any time, as long as it shrinks.
    const bool is_long = age_ms >= limit_ms && wait.began_ms >= moment.first_day_end_ms;
    harm.is_draining = is_long && wait.was_explained && !wait.was_alarming;
    const bool is_missed = away_ms >= std::max(patience_ms, limit_for(away.usual_ms()));
    if (is_missed || (is_long && !harm.is_draining)) harm.wait_ms = age_ms;
  }
  wait.observe(moment, {age_ms, harm.delays_work(), is_explained || is_paused});
  away.observe(moment, {away_ms, harm.delays_work(), is_explained || is_paused});
  behind.observe(moment, {behind_ms, harm.delays_work(), wait.was_explained});
}

Harm QueueWatch::observe(const QueueNumbers& numbers, const WatchTerms& terms) {
  const Counts more = advance(counts, counts_of(numbers));
  const Moment moment = begin_look(terms.now_ms, terms.stuck_after_ms, more.acked > 0);
  const uint64_t now_ms = moment.now_ms;
  if (more.acked > 0) acked_ms = now_ms;
  observe_failures(moment, numbers, more);
  const uint64_t loop_ms = follow_loop(moment, more.repeated, messages_at_hand(numbers) > 0);
  loss.block_was_explained |= loss.is_raised && (failures.is_raised || loop_ms > 0);
  observe_loss(moment, kLossRule, more);

  Harm harm;
  // A blip of a few seconds is what retries are for.
  harm.is_failing = failures.is_raised && now_ms >= failures.since_ms + moment.step_ms() / 3;
  if (loop_ms >= allowance_at(moment) * moment.patience_ms) harm.looping_ms = loop_ms;
  observe_jobs(moment, numbers, terms, harm);
  observe_wait(moment, numbers, terms, more.acked, harm);
  return harm;
}

void QueueWatch::observe_exchange(uint64_t now_ms, uint64_t routed, uint64_t dropped) {
  const Counts more = advance(counts, {.acked = routed, .dropped = dropped});
  const Moment moment = begin_look(now_ms, 0, more.acked + more.dropped > 0);
  if (more.acked > 0) acked_ms = now_ms;
  observe_loss(moment, kUnroutableRule, more);
}

void QueueWatch::resume(uint64_t now_ms) {
  // The time without a broker is no fault of the workers, and must not become usual either.
  // It does not excuse those that were missing before.
  wait.was_explained = true;
  now_ms = std::max({now_ms, first_ms, acked_ms});
  resumed_ms = away.was_alarming ? 0 : now_ms;
  seen_ms = backlog_step_ms = backlog_changed_ms = now_ms;
  if (loop_began_ms != 0) loop_began_ms += now_ms - std::exchange(loop_last_ms, now_ms);
  counts = {};
}

}  // namespace tarry::monitor
