// These are the rules for policies, overrides and retry rules (retry-spec 36 and 43 to 45).
#include <algorithm>

#include "sim/scenario/model.h"

namespace tarry::scenario {
namespace {

constexpr int kDefaultLimit = 20;

}  // namespace

bool Model::retries_without_override(int queue) const {
  return declared(queue)[Option::type] != kDisabled &&
         (declared(queue).has_delay() || queues_[queue].rule != 0);
}

bool Model::retries(int queue) const {
  return catalog_->steps[definition(queue).overriding].has_delay() ||
         retries_without_override(queue);
}

bool Model::keeps_jobs(int queue) const {
  return queue == kHolding || (durable(queue) && retries(queue));
}

int Model::setting(int queue, Option option) const {
  const auto& steps = catalog_->steps;
  const int from_policy = steps[definition(queue).policy].get(option, kNever);
  const bool of_retries = option >= Option::min && option <= Option::limit;
  if (!of_retries || !retries(queue)) {
    const bool applies = !of_retries || option == Option::limit;
    return applies ? std::min(declared(queue).get(option, kNever), from_policy) : kNever;
  }
  const int from_rule = steps[queues_[queue].rule].get(option, kNever);
  const int own =
      steps[definition(queue).overriding].get(option, declared(queue).get(option, from_rule));
  const int value = std::min(own, from_policy);
  if (value != kNever || option != Option::limit) return value;
  return delay_source(queue).get(Option::delays, kDefaultLimit);
}

/// Returns the step that decides between a minimum and a list of delays (flow-spec 31).
const Step& Model::delay_source(int queue) const {
  const Step& overriding = catalog_->steps[definition(queue).overriding];
  if (overriding.has_delay()) return overriding;
  return declared(queue).has_delay() ? declared(queue) : catalog_->steps[queues_[queue].rule];
}

bool Model::has_companion(int queue) const {
  return queue != kHolding && ((retries(queue) && !queues_[queue].companion_removed) ||
                               count(queue, Place::waiting) > 0);
}

/// Returns the step that set the rule, or 0. The rules are in the order of their names.
int Model::winning_rule(int queue) const {
  if (queue == kHolding || !exists(queue) || declared(queue)[Option::type] == kDisabled) return 0;
  const auto& steps = catalog_->steps;
  int best = 0;
  for (int rule : rules_) {
    if (rule == 0 || (steps[rule].get(Option::pattern, kEveryQueue) >> queue & 1) == 0) continue;
    if (best == 0 || steps[rule].get(Option::priority, 0) > steps[best].get(Option::priority, 0))
      best = rule;
  }
  return best;
}

bool Model::adopt_rule(int queue, int) {
  queues_[queue].rule = winning_rule(queue);
  return true;
}

/// The first phase changes the rule. The second one answers when each queue has adopted it.
bool Model::change_rule(int number) {
  const Step& step = request(number).step;
  const bool removes = step.action == Action::remove_rule;
  if (progress_[number].phase++ == 0) {
    if (removes && rules_[step.queue] == 0) return answer(number, "404");
    if (!removes && !step.has_delay()) return answer(number, "400");
    rules_[step.queue] = removes ? 0 : catalog_->steps.add(step);
    return true;
  }
  for (int queue = 0; queue < kQueues; ++queue) {
    if (queues_[queue].rule != winning_rule(queue)) return false;
  }
  if (request(number).answer) {
    stored_rules_ = rules_;
    promise_backlogs();
  }
  return answer(number, "ok");
}

bool Model::change_override(int number) {
  const Step& step = request(number).step;
  const bool removes = step.action == Action::remove_override;
  if (!exists(step.queue)) return answer(number, "404");
  if (!removes && !step.has_delay() && !retries_without_override(step.queue))
    return answer(number, "400");
  queues_[step.queue].definition.overriding = removes ? 0 : catalog_->steps.add(step);
  promise(number, step.queue);
  return answer(number, "ok");
}

bool Model::is_retry_change_under_way() const {
  for (int number = 0; number < std::ssize(progress_); ++number) {
    const Action action = request(number).step.action;
    if (action >= Action::set_override && action <= Action::remove_rule &&
        progress_[number].phase != Progress::kDone)
      return true;
  }
  return false;
}

bool Model::change_policy(int number, int overtakes) {
  const Step& step = request(number).step;
  int& policy = queues_[step.queue].definition.policy;
  const bool removes =
      !step.has(Option::ttl) && !step.has(Option::max_length) && !step.has(Option::limit);
  if (removes && policy == 0) return answer(number, "404");
  const int ttl_before = setting(step.queue, Option::ttl);
  policy = removes ? 0 : catalog_->steps.add(step);
  if (exists(step.queue) && overtakes == 0 && setting(step.queue, Option::ttl) != ttl_before) {
    std::vector<int> ttls = earlier_ttls(step.queue);
    ttls.push_back(ttl_before);
    queues_[step.queue].definition.earlier_ttls = catalog_->ttls.add(ttls);
  }
  promised_ = request(number).answer.has_value();
  return answer(number, "ok");
}

/// A queue that begins to keep jobs stores its transient messages (retry-spec 50).
void Model::keep_backlogs() {
  for (Copy& copy : copies_) {
    if (copy.stored == 0 && copy.queue != kUnset && !message(copy).persistent && alive(copy) &&
        !moving(copy) && keeps_jobs(copy.queue))
      copy.stored = copy.kept = 1;
  }
}

/// No crash loses those messages any more.
void Model::promise_backlogs() {
  for (const Copy& copy : copies_) {
    if (copy.kept != 0) std::erase(unwritten_, Version{copy.lineage, 0});
  }
}

/// A queue that has begun to count forgets the requeues that did not count (retry-spec 44).
void Model::forget_uncounted() {
  for (Copy& copy : copies_) {
    if (!alive(copy)) continue;
    copy.was_uncounted |= copy.counter > 0 && !counts(copy.queue);
    const bool is_at_hand =
        copy.place == Place::ready || copy.place == Place::out || copy.place == Place::settling;
    if (copy.counter == copy.stored_counter || !is_at_hand || !counts(copy.queue)) continue;
    copy.counter = copy.last_shown = copy.stored_counter;
  }
}

}  // namespace tarry::scenario
