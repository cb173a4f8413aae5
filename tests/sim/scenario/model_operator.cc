// These are the rules for waiting messages and redrives (retry-spec 37 and 38).
#include <algorithm>

#include "sim/scenario/model.h"

namespace tarry::scenario {

bool Model::operate(int number) {
  const Step& step = request(number).step;
  Definition& changed = queues_[step.queue].definition;
  if (step.changes_rule()) return change_rule(number);
  if (step.action >= Action::set_flow) return operate_flow(number);
  if (step.action == Action::set_policy) return change_policy(number, 0);
  if (step.action == Action::set_override || step.action == Action::remove_override)
    return change_override(number);
  if (step.action == Action::cancel_redrive) {
    promise(number, step.queue);
    return end_redrive(step.queue, 0) && answer(number, "ok");
  }
  if (progress_[number].phase > 0) return act_on_waiting(number);
  const bool names_companion =
      step.action == Action::purge_companion || step.action == Action::remove_companion;
  if (names_companion && step.queue != kHolding && !has_companion(step.queue))
    return answer(number, "404");
  if (const std::string code = refusal(step); !code.empty()) return answer(number, code);
  if (step.action == Action::list_waiting) return list_waiting(number);
  if (step.action != Action::redrive) return act_on_waiting(number);

  const int order = catalog_->steps.add(step);
  if (step.has(Option::dry_run)) {
    // The scan counts neither a message that comes meanwhile nor the one that it pushes out
    // (retry-spec 38).
    const Counters& all = round().counters[step.queue];
    const int pushed_out = all.dropped[kMaxLength] + all.dead_lettered[kMaxLength];
    int matched = find_for_redrive(step.queue, order).matched;
    for (int fewer = std::max(matched - pushed_out, 0); fewer < matched; ++fewer) {
      if (request(number).answer == ok(fewer)) matched = fewer;
    }
    return answer(number, ok(matched));
  }
  if (changed.redrive.step != 0) return answer(number, "409");
  changed.redrive.step = order;
  promise(number, step.queue);
  return answer(number, "ok");
}

bool Model::list_waiting(int number) {
  std::vector<Waiting> expected, seen = request(number).listed;
  for (const Copy& copy : copies_) {
    if (is_in(copy, request(number).step.queue, Place::waiting))
      expected.push_back(
          {std::min(copy.due, expiry(copy)), message(copy).id, copy.counter, copy.error});
  }
  const bool by_due_time =
      std::is_sorted(seen.begin(), seen.end(),
                     [](const Waiting& a, const Waiting& b) { return a.until < b.until; });
  std::sort(expected.begin(), expected.end());
  std::sort(seen.begin(), seen.end());
  if (request(number).answer && (!by_due_time || seen != expected))
    return contradicts([&] { return "the list" + describe(expected); });
  return answer(number, ok(expected.size()));
}

/// The first phase chooses the messages, and the second one answers when all are treated.
bool Model::act_on_waiting(int number) {
  const Step& step = request(number).step;
  Progress& progress = progress_[number];
  if (progress.phase++ > 0) {
    if (progress.lost_queue) return answer(number, "404");
    return answer(number, progress.failed > 0 ? ok(progress.succeeded, progress.failed)
                                              : ok(progress.succeeded));
  }
  if (step.action == Action::dead_letter_waiting && !declared(step.queue).has(Option::dead_letter))
    return answer(number, "406");
  if (step.has(Option::if_empty) && count(step.queue, Place::waiting) > 0)
    return answer(number, "406");
  if (step.action == Action::remove_companion) queues_[step.queue].companion_removed = 1;
  progress.queues = 1 << step.queue;
  for (Copy& copy : copies_) {
    if (is_in(copy, step.queue, Place::waiting) && copy.counter <= step.get(Option::count, kNever))
      copy.request = number;
  }
  return true;
}

bool Model::act_on(int index, int) {
  Copy& copy = copies_[index];
  const Action action = request(copy.request).step.action;
  if (action == Action::dead_letter_waiting) {
    kill(copy, kRejected, Trip::forced);
    return true;
  }
  promise(copy.request, copy.queue);
  ++progress_[copy.request].succeeded;
  copy.request = kUnset;
  copy.due = now();
  copy.stored_due = 0;
  if (action == Action::redeliver_waiting) return true;
  note_sync(copy, true);
  copy.place = Place::gone;
  return true;
}

/// Returns kUnset if the redrive skips the copy.
int Model::redrive_target(const Copy& copy, const Step& order) const {
  const std::vector<Death>& deaths = message(copy).deaths;
  if (order.has(Option::reason) && (deaths.empty() || deaths[0].reason != order[Option::reason]))
    return kUnset;
  const int target = order.get(Option::target, deaths.empty() ? kUnset : deaths[0].queue);
  return target == copy.queue ? kUnset : target;
}

RedrivePlan Model::find_for_redrive(int queue, int step) const {
  const Step& order = catalog_->steps[step];
  RedrivePlan plan{step, 0};
  for (const Copy& copy : copies_) {
    if (copy.queue != queue || !alive(copy)) continue;
    (copy.place == Place::ready ? plan.ready : plan.not_ready) |= 1 << message(copy).id;
  }
  for (int priority = kPriorities - 1; priority >= 0; --priority) {
    for (const Copy& copy : copies_) {
      if (!is_in(copy, queue, Place::ready) || copy.priority != priority) continue;
      if (redrive_target(copy, order) == kUnset) continue;
      const bool within_limit = plan.matched != order[Option::limit];
      plan.matched += within_limit;
      // After a restart, a message that has come back may be chosen before older ones.
      if (!within_limit && copy.counter == 0 && !copy.redelivered) continue;
      plan.last_order[priority] = copy.order;
    }
  }
  return plan;
}

bool Model::redrive_covers(int queue, const Copy& copy) const {
  const RedrivePlan& plan = definition(queue).redrive;
  return is_in(copy, queue, Place::ready) && copy.order <= plan.last_order[copy.priority] &&
         (plan.ready >> message(copy).id & 1) != 0 &&
         redrive_target(copy, catalog_->steps[plan.step]) != kUnset;
}

bool Model::plan_redrive(int number, int) {
  Queue& queue = queues_[number];
  queue.definition.redrive = find_for_redrive(number, queue.definition.redrive.step);
  queue.redrive_left = queue.definition.redrive.matched;
  queue.redrive_next = now();
  ++queue.publishes;  // Later arrivals of this round stand behind the planned ones.
  int covered = 0;
  for (Copy& copy : copies_) {
    if (copy.queue == number) copy.may_escape_redrive = copy.place != Place::ready;
    covered += redrive_covers(number, copy);
  }
  // If the limit falls among copies of unknown order, the model cannot know which are planned.
  queue.redrive_may_end = covered > queue.redrive_left;
  return true;
}

/// A redrive must move what it has planned, unless a client takes it first or its target refuses.
void Model::offer_redrive(int number, Events& events) const {
  const Queue& queue = queues_[number];
  const RedrivePlan& plan = queue.definition.redrive;
  if (plan.matched == kUnset) return events.push_back({&Model::plan_redrive, number});
  const bool due = queue.redrive_next <= now();
  bool owes_more = false;
  for (int i = 0; i < std::ssize(copies_) && queue.redrive_left > 0; ++i) {
    const Copy& copy = copies_[i];
    if (!redrive_covers(number, copy)) continue;
    const int target = redrive_target(copy, catalog_->steps[plan.step]);
    owes_more |= !copy.may_escape_redrive && (plan.not_ready >> message(copy).id & 1) == 0 &&
                 (queue.redrive_refusers >> target & 1) == 0;
    if (due) events.push_back({&Model::redrive, i});
  }
  if (!owes_more || queue.redrive_may_end)
    events.push_back({&Model::end_redrive, number, 0, due || queue.redrive_left == 0});
}

bool Model::redrive(int index, int) {
  Copy& copy = copies_[index];
  Queue& queue = queues_[copy.queue];
  const Step& order = catalog_->steps[queue.definition.redrive.step];
  --queue.redrive_left;
  queue.redrive_may_end |= copy.may_escape_redrive;  // it took the place of a planned one
  if (order.has(Option::paced)) queue.redrive_next += kRedrivePaceMs;
  copy.place = Place::leaving;
  copy.trip = Trip::redrive;
  for (Copy& other : copies_)
    other.passed |= had_flow(copy.queue) && other.queue == copy.queue && other.order <= copy.order;
  copy.destination = redrive_target(copy, order);
  copy.kept_counter = order.has(Option::keep_budget) ? message(copy).delivery_count : 0;
  return true;
}

bool Model::end_redrive(int number, int) {
  Queue& queue = queues_[number];
  queue.definition.redrive = {};
  queue.redrive_left = queue.redrive_next = queue.redrive_may_end = queue.redrive_refusers = 0;
  for (Copy& copy : copies_) {
    if (copy.queue != number || !alive(copy)) continue;
    if (moving(copy) && copy.trip == Trip::redrive) return false;
    copy.may_escape_redrive = 0;
    if (copy.place != Place::ready) continue;
    copy.trip = Trip::publish;
    copy.destination = 0;
  }
  return true;
}

}  // namespace tarry::scenario
