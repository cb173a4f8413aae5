// These are the rules for crashes and workers (flow-spec 26 to 29 and 48 to 50).
#include <algorithm>

#include "sim/scenario/model.h"

namespace tarry::scenario {
namespace {

constexpr int kSameCrashMs = 1000, kQuickStopsOfACrash = 5, kBlamedCrashes = 3;
constexpr int kFirstWaitMs = 1000, kWaits = 18;

}  // namespace

// -- Crashes

/// See flow-spec 26.
Loss Model::loss_of(const Copy& copy, const Settlement& settlement) const {
  using enum Verdict;
  const Verdict verdict = settlement.verdict;
  if (!copy.delivered || !had_flow(copy.queue) || !gate(copy.queue, kWhole).isolates)
    return Loss::none;
  if (verdict == closed) return settlement.orderly ? Loss::stop : Loss::crash;
  const bool cancelled =
      copy.consumer != 0 && !std::ranges::contains(consumers_, copy.consumer, &Consumer::id);
  const bool requeues = verdict == reject || verdict == nack || verdict == recovered;
  return cancelled && requeues ? Loss::stop : Loss::none;
}

/// Looks at all that a request loses, before any of it is settled (flow-spec 27 and 28).
void Model::begin_loss(int number, int queue) {
  int actor = kUnset, most = 0, with_most = 0;
  bool is_lost_again = false;
  for (Copy& copy : copies_) {
    if (!is_in(copy, queue, Place::settling) || copy.request != number) continue;
    const Loss loss = loss_of(copy, copy.settlement);
    if (loss == Loss::none) continue;
    actor = copy.actor;
    is_lost_again |= copy.row.crash == gate(queue, kWhole).crash.number;
    // The model does not know which stops count, but no fewer than five make a crash.
    copy.row.crashes_now =
        loss == Loss::crash || (++copy.row.stops >= kQuickStopsOfACrash && either());
    if (!copy.row.crashes_now || copy.row.crashes + 1 < most) continue;
    with_most = copy.row.crashes + 1 == most ? with_most + 1 : 1;
    most = copy.row.crashes + 1;
  }
  if (actor == kUnset) return;
  Crash& crash = gate(queue, kWhole).crash;
  if (actor != crash.actor || now() >= crash.at + kSameCrashMs || is_lost_again)
    crash = {crash.number + 1, actor};
  crash.at = now();
  crash.to_set_aside = most > kSuspectCrashes ? (with_most + 1) / 2 : most == kSuspectCrashes;
  if (most <= crash.most) crash.to_set_aside = 0;
  crash.most = std::max(crash.most, most);
}

/// See flow-spec 28 and 29. The model accepts each wait of 1 s times a power of two.
Model::Blame Model::note_crash(Copy& copy) {
  Crash& crash = gate(copy.queue, kWhole).crash;
  Row& row = copy.row;
  Blame blame;
  blame.counts = ++row.crashes >= kBlamedCrashes && row.unsettled == 1;
  row.unsettled = 1;
  for (Copy& other : copies_) {
    if (is_member(other, copy.queue, kWhole) && other.row.crash == crash.number)
      row.unsettled = ++other.row.unsettled;
  }
  row.crash = crash.number;
  const bool has_most = row.crashes == crash.most, is_aside = has_most && crash.to_set_aside > 0;
  crash.to_set_aside -= is_aside;
  blame.stands_for_crash = has_most && !std::exchange(crash.has_failure, 1);
  if (is_aside || blame.counts) blame.wait = kFirstWaitMs << choose(kWaits);
  return blame;
}

/// A worker has settled the message, and so has survived it.
void Model::end_row(Copy& copy) {
  const int crash = std::exchange(copy.row, {}).crash;
  for (Copy& other : copies_) {
    if (crash != 0 && is_member(other, copy.queue, kWhole) && other.row.crash == crash)
      --other.row.unsettled;
  }
}

// -- Workers

/// A rest may have ended unseen, but not between the settlements of one event.
bool Model::rests(int queue, int actor) {
  if (!gate(queue, kWhole).workers[actor].may_rest) return false;
  if (!rests_) rests_ = either();
  return *rests_;
}

/// Returns true if a failure is taken for its worker's fault. The model only requires another
/// worker, and a long enough streak or a last attempt. No host rests, because there is only one.
bool Model::spares_for_worker(const Copy& copy, bool at_limit) {
  const int queue = copy.queue;
  Gate& whole = gate(queue, kWhole);
  Worker& worker = whole.workers[copy.actor];
  const int enough = flow_setting(queue, Option::breaker);
  if (copy.actor == kOperator || enough == kUnset) return false;
  worker.failures = std::min(worker.failures + 1, kBreakerFailuresMax);
  if (rests(queue, copy.actor)) return true;
  const auto is_other = [&](const Worker& one) { return &one != &worker && one.is_known; };
  if (!whole.departed.is_known && std::ranges::none_of(whole.workers, is_other)) return false;
  if (worker.failures < enough || !either()) return at_limit && either();
  worker.may_rest = 1;
  rests_ = true;
  if (whole.opened != 0) close_breaker(queue, kWhole);  // The worker was alone.
  return true;
}

bool Model::may_anybody_rest(int queue) const {
  if (!had_flow(queue)) return false;
  const Gate& whole = gate(queue, kWhole);
  return whole.departed.may_rest || std::ranges::any_of(whole.workers, &Worker::may_rest);
}

/// Call this at the end of a round. A client that has left is a new worker in the next one.
void Model::review_workers(int queue) {
  if (!had_flow(queue)) return;
  Gate& whole = gate(queue, kWhole);
  for (const Request& sent : round().requests) {
    if (sent.step.action != Action::disconnect && sent.step.action != Action::cut) continue;
    const Worker left = std::exchange(whole.workers[sent.step.actor], {});
    whole.departed.is_known |= left.is_known;
    whole.departed.may_rest |= left.may_rest;
    if (whole.crash.actor == sent.step.actor) whole.crash.actor = kUnset;
  }
  if (round().gauges[queue].flow.resting) return;
  whole.departed.may_rest = 0;
  for (Worker& worker : whole.workers) worker.may_rest = 0;
}

/// Decides whose fault the end of a delivery is. `fails` says that the queue delays such a return.
Model::Return Model::note_flow_settlement(Copy& copy, const Settlement& settlement, bool fails) {
  const int queue = copy.queue;
  const Verdict verdict = settlement.verdict;
  Gate& whole = gate(queue, kWhole);
  if (verdict == Verdict::ack) {
    Worker& worker = whole.workers[copy.actor];
    whole.departed.may_rest |= std::exchange(worker.may_rest, 0);  // The figure may lag.
    worker.failures = 0;
  }
  Return how{.delayed = fails};
  Outcome outcome{.succeeds = verdict == Verdict::ack,
                  .fails = fails,
                  .at_limit = copy.counter >= setting(queue, Option::limit)};
  bool worker_fails = fails;
  if (const Loss loss = loss_of(copy, settlement); loss != Loss::none) {
    Blame blame;
    bool stands_for_stop = false;
    const auto is_suspect = [](const Copy& one) { return one.row.crashes >= kSuspectCrashes; };
    const bool is_crash = std::exchange(copy.row.crashes_now, 0);
    if (rests(queue, copy.actor)) {
      blame.stands_for_crash = loss == Loss::crash;
    } else if (is_crash) {
      blame = note_crash(copy);
    } else if (whole.crash.most + whole.crash.has_failure == 0 &&
               std::ranges::any_of(copies_, is_suspect)) {
      stands_for_stop = (whole.crash.has_failure = either()) != 0;
    }
    how = {!blame.counts, blame.counts || (fails && loss == Loss::crash), blame.wait};
    worker_fails = blame.counts || blame.stands_for_crash;
    // See flow-spec 18.
    outcome.fails = (worker_fails || stands_for_stop) &&
                    (how.delayed || how.wait > 0 || whole.failed_messages > 0);
    outcome.at_limit &= blame.counts;
    outcome.is_blameless_crash = !blame.counts;
  } else if (verdict != Verdict::put_back && copy.row != Row() && !rests(queue, copy.actor)) {
    end_row(copy);
  }
  if (worker_fails && spares_for_worker(copy, outcome.at_limit)) {
    how = {.free = true, .wait = rests(queue, copy.actor) ? 0 : how.wait};
    outcome.fails = false;
  }
  how.free |= tell_breakers(copy, outcome);
  return how;
}

}  // namespace tarry::scenario
