#include "monitor/concerns/harm_concerns.h"

#include <algorithm>

#include "tarrymq/monitor/monitor.h"
#include "tarrymq/monitor/samples.h"
#include "tarrymq/runtime/duration.h"

namespace tarry::monitor {
namespace {

std::string ready_in_words(uint64_t ready) {
  return counted(ready, "message is", "messages are") + " ready";
}

/// Chance failures just before a surge date it too early, but they have other causes.
uint64_t beginning_of(uint64_t since_ms, const CauseRow* cause) {
  return std::max(since_ms, cause != nullptr ? cause->first_ms : 0);
}

/// A gauge dates a surge by its looks, and the first look at a queue has none before it.
uint64_t earliest_of(const WatchedQueue& one, const ShareGauge& gauge) {
  constexpr uint64_t kLooksApartMsMax = 35'000;
  const bool is_first = gauge.since_ms == one.watch.first_ms;
  return gauge.since_ms - (is_first ? std::min(gauge.since_ms, kLooksApartMsMax) : 0);
}

/// Returns the present cause of a surge, or null if no stored message has failed since it began.
const CauseRow* cause_of(const WatchedQueue& one, const ShareGauge& gauge,
                         QueueFailures::State state) {
  constexpr uint64_t kLatelyMs = 15'000;
  const uint64_t since_ms = earliest_of(one, gauge);
  const QueueFailures::Sum sum = one.failures.sum(
      state, since_ms, std::max(since_ms, gauge.last_ms - std::min(gauge.last_ms, kLatelyMs)));
  return sum.last_ms >= since_ms ? sum.top : nullptr;
}

/// Returns a concern with the counts of the present surge of failures.
Concern outage(const WatchedQueue& one, ConcernKind kind, std::string text, uint64_t size,
               const CauseRow* cause) {
  Concern concern{kind, true, std::move(text), size, cause};
  const ShareGauge& gauge = one.watch.failures;
  if (gauge.level == 0) return concern;
  concern.since_ms =
      cause != nullptr ? beginning_of(earliest_of(one, gauge), cause) : gauge.since_ms;
  concern.failed = one.watch.failed;
  // Deaths are counted by their causes, unless a consumer takes the dead letters away.
  const auto has_dead = [](const CauseRow* row) { return row->dead + row->dropped > 0; };
  if (std::ranges::none_of(one.failures.rows, has_dead)) {
    concern.died = one.watch.exhausted;
  } else if (cause != nullptr && cause->first_ms >= earliest_of(one, gauge)) {
    concern.died = cause->dead + cause->dropped;
  }
  return concern;
}

bool add_breaker(const WatchedQueue& one, const TakeConcern& take) {
  const QueueNumbers& numbers = one.queue.numbers;
  const uint64_t groups = numbers[Figure::groups_breaker_open], held = backlog_of(numbers);
  if (groups + numbers[Figure::breaker_open] == 0) return false;
  const CauseRow* cause = one.failures.breaker;
  // A breaker that the count of causes has missed has only just opened.
  const uint64_t opened_ms = cause != nullptr ? cause->breaker_since_ms : one.terms.now_ms;
  const bool is_whole =
      numbers[Figure::breaker_open] != 0 || (groups > 1 && groups == numbers[Figure::groups] &&
                                             cause != nullptr && one.watch.acked_ms < opened_ms);
  // While the jobs of other groups run and none has succeeded, this may be the start of an outage.
  const bool others_run =
      numbers[Figure::unacked] + numbers[Figure::ready] > numbers[Figure::held_back] + groups;
  if (!is_whole && others_run && one.watch.acked_ms < opened_ms) return false;
  Concern concern = outage(
      one, ConcernKind::breaker,
      is_whole ? "The breaker is open and holds back " + counted(held, "message.", "messages.")
               : counted(groups, "group has", "groups have") + " an open breaker.",
      is_whole ? held : groups, cause);
  concern.since_ms = concern.since_ms != 0 ? std::min(concern.since_ms, opened_ms) : opened_ms;
  // Some tenant is always down. That matters if the user has said so.
  if (numbers[Figure::tenants_down] != 0 && !is_whole) {
    const uint64_t age_ms = wait_of(numbers, one.terms.now_ms, one.terms.may_be_held);
    concern.needs_action = age_ms >= one.terms.max_wait_ms.value_or(UINT64_MAX);
    if (!concern.needs_action) concern.shown = Shown::in_list;
  }
  take(std::move(concern));
  return true;
}

bool add_workers(const WatchedQueue& one, const TakeConcern& take) {
  const uint64_t count = one.queue.numbers[Figure::workers_failing];
  if (count == 0) return false;
  take({ConcernKind::worker, true,
        counted(count, "worker fails jobs that others finish, and gets",
                "workers fail jobs that others finish, and get") +
            " only probes.",
        count});
  return true;
}

void add_failures(const WatchedQueue& one, const TakeConcern& take) {
  const QueueNumbers& numbers = one.queue.numbers;
  const bool has_breaker = add_breaker(one, take);
  if (add_workers(one, take) || has_breaker) return;
  const uint64_t recent_ms = one.terms.now_ms - std::min(one.terms.now_ms, kRecentMs);
  const auto retrying = one.failures.sum(QueueFailures::State::retrying, recent_ms, recent_ms);
  uint64_t count = 0;
  for (const CauseRow* row : one.failures.rows) count += row->failed_waiting;
  count -= std::min(count, numbers[Figure::halted]);

  const std::string retries =
      counted(count, "message has failed and waits", "messages have failed and wait") +
      " for a retry.";
  const ShareGauge& gauge = one.watch.failures;
  // While a worker or a group rests, the others have yet to show whose fault the failures are.
  // A job that was under way may also have closed a group's breaker for a moment.
  constexpr uint64_t kReopensMs = 60'000;
  if (gauge.is_raised && numbers[Figure::workers_resting] == 0 &&
      one.watch.groups_down_ms + kReopensMs <= one.terms.now_ms) {
    std::string text = gauge.good == 0 ? "All deliveries fail." : "Far more jobs fail than usual.";
    const CauseRow* cause = cause_of(one, gauge, QueueFailures::State::retrying);
    // Jobs that have few retries may all be dead by now.
    if (cause == nullptr && one.watch.exhausted > 0)
      cause = cause_of(one, gauge, QueueFailures::State::dead);
    Concern concern = outage(one, ConcernKind::failing, count > 0 ? text + " " + retries : text,
                             backlog_of(numbers), cause);
    concern.needs_action = one.harm.is_failing;
    take(std::move(concern));
  } else if (one.harm.looping_ms != 0) {
    take({ConcernKind::failing, true,
          "The same messages have kept coming back for " +
              rough_duration_text(one.harm.looping_ms) +
              ". A worker requeues them again and again, or crashes on them.",
          backlog_of(numbers), nullptr, one.watch.loop_began_ms});
  } else if (const uint64_t suspects = numbers[Figure::suspects]; count + suspects > 0) {
    take({.kind = ConcernKind::failing,
          .text = count > 0
                      ? retries
                      : counted(suspects, "message has been in repeated crashes and is a suspect.",
                                "messages have been in repeated crashes and are suspects."),
          .size = count,
          .cause = retrying.top,
          .since_ms = retrying.first_ms,
          .shown = Shown::in_list});
  }
}

std::string loss_in_words(const QueueWatch& watch) {
  const char* how = watch.loss_reason == DeathReason::delivery_limit ? "ran out of retries"
                    : watch.loss_reason == DeathReason::expired      ? "expired"
                    : watch.loss_reason == DeathReason::maxlen
                        ? "were pushed out by the length limit"
                        : "were rejected without requeue";
  return "Far more jobs than usual " + std::string(how) +
         (watch.was_dead_lettered ? "" : ", and no dead-letter queue took them") + ": " +
         counted(watch.loss.bad, "of", "of") + " the last " +
         counted(watch.loss.bad + watch.loss.good, "job.", "jobs.");
}

void add_loss(const WatchedQueue& one, const TakeConcern& take) {
  const ShareGauge& loss = one.watch.loss;
  if (!loss.is_raised) return;
  const bool are_kept = one.watch.was_dead_lettered;
  const uint64_t earliest_ms = earliest_of(one, loss);
  const CauseRow* cause =
      cause_of(one, loss, are_kept ? QueueFailures::State::dead : QueueFailures::State::dropped);
  take({.kind = are_kept ? ConcernKind::dead_letters : ConcernKind::losing,
        .needs_action = true,
        .text = loss_in_words(one.watch),
        .size = loss.bad,
        .cause = cause,
        .since_ms = cause != nullptr ? beginning_of(earliest_ms, cause) : loss.since_ms,
        .until_ms = loss.last_ms,
        .died = cause != nullptr ? std::min(loss.bad, cause->dead + cause->dropped) : loss.bad});
}

void add_stuck(const WatchedQueue& one, const TakeConcern& take) {
  const QueueNumbers& numbers = one.queue.numbers;
  if (one.harm.stuck_ms == 0) return;
  std::string text =
      "A worker has not finished its message for " + rough_duration_text(one.harm.stuck_ms);
  if (const uint64_t usual_ms = numbers[Figure::work_time_ms])
    text += ", though work usually takes " + rough_duration_text(usual_ms);
  if (const uint64_t ready = numbers[Figure::ready]) text += ". " + ready_in_words(ready);
  take({ConcernKind::stuck, true, text + ".", numbers[Figure::ready], nullptr,
        numbers[Figure::busy_since_ms]});
}

/// Returns a sentence about the oldest message.
std::string wait_in_words(const WatchedQueue& one, uint64_t age_ms) {
  constexpr uint64_t kNotableMs = 10'000;
  std::string text = " The oldest has waited for " + rough_duration_text(age_ms);
  if (one.terms.max_wait_ms) {
    text += ", and " + duration_text(*one.terms.max_wait_ms) + " is allowed";
  } else if (const uint64_t usual_ms = one.watch.wait.usual_ms(); usual_ms >= kNotableMs) {
    text += ", and up to " + rough_duration_text(usual_ms) + " is usual";
  }
  return text + ".";
}

/// The state of the queue only explains a wait. Whether that needs action is for the watch to say.
void add_wait(const WatchedQueue& one, const TakeConcern& take) {
  const QueueNumbers& numbers = one.queue.numbers;
  const uint64_t ready = numbers[Figure::ready], now_ms = one.terms.now_ms;
  const uint64_t age_ms = wait_of(numbers, now_ms, one.terms.may_be_held);
  Concern concern{ConcernKind::backlog, one.harm.delays_work(), ready_in_words(ready), ready};
  if (numbers[Figure::paused] != 0) {
    concern.kind = ConcernKind::paused;
    concern.text = "Deliveries are paused" + (ready == 0 ? "." : ", and " + concern.text + ".");
  } else if (const uint64_t groups = numbers[Figure::groups_planned]) {
    concern.kind = ConcernKind::planned;
    concern.text = counted(groups, "ordered group has", "ordered groups have") +
                   " ready messages that wait behind a job that is planned for later.";
    concern.size = groups;
  } else if (one.terms.is_parked || (ready == 0 && !concern.needs_action)) {
    return;
  } else if (numbers[Figure::consumers] == 0 && (one.harm.is_absent || !concern.needs_action)) {
    const uint64_t left_ms = numbers[Figure::consumer_left_ms];
    const bool is_awaited = one.watch.acked_ms != 0 && numbers[Figure::acked] == 0;
    concern.kind = ConcernKind::no_consumer;
    concern.text += left_ms != 0 ? ", and the last consumer has left."
                    : is_awaited ? ", and no consumer has come back since the broker started."
                                 : ", and nobody consumes.";
    concern.since_ms = std::max(left_ms, numbers[Figure::ready_since_ms]);
    // The break between two runs of a worker is no event.
    const uint64_t usual_ms = one.terms.max_wait_ms.value_or(one.watch.wait.usual_ms() * 5 / 4);
    if (!concern.needs_action && age_ms < usual_ms) concern.shown = Shown::in_list;
  } else if (concern.needs_action) {
    if (numbers[Figure::buffered_since_ms] != 0)
      concern.text += ", " + counted(numbers[Figure::unacked], "is", "are") + " unacknowledged";
    concern.text += one.harm.behind_ms != 0 ? ", and the workers do not keep up." : ".";
    concern.since_ms = now_ms - std::min(now_ms, std::max(one.harm.behind_ms, age_ms));
  } else if (one.harm.is_draining) {
    concern.text += ", and the workers are catching up." + wait_in_words(one, age_ms);
    concern.shown = Shown::in_list;
  } else {
    return;
  }
  if (concern.needs_action) concern.text += wait_in_words(one, age_ms);
  take(std::move(concern));
}

}  // namespace

uint64_t backlog_of(const QueueNumbers& numbers) {
  const uint64_t all = numbers[Figure::ready] + numbers[Figure::delayed];
  return all - std::min(all, numbers[Figure::planned]);
}

void find_harm_concerns(const WatchedQueue& one, const TakeConcern& take) {
  add_failures(one, take);
  add_loss(one, take);
  add_stuck(one, take);
  add_wait(one, take);
}

}  // namespace tarry::monitor
