#include "sim/mix/plan.h"

#include <algorithm>

#include "tarrymq/queue/setting_table.h"

namespace tarry::sim::mix {
namespace {

void set_number(FieldTable& table, const char* name, uint64_t value) {
  if (value > 0) table.set(name, FieldValue::int64(static_cast<int64_t>(value)));
}

FieldTable flow_arguments(const QueuePlan& queue) {
  const FlowPlan& flow = queue.flow;
  FieldTable table;
  if (flow.grouped) table.set("x-group-by", FieldValue::text("header:key"));
  if (flow.ordered) table.set("x-group-order", FieldValue::text(flow.strict ? "strict" : "keep"));
  if (flow.suspects) table.set("x-isolate-suspects", FieldValue::boolean(true));
  if (queue.has_due_by) table.set("x-job-due-by", FieldValue::text("header:eta"));
  set_number(table, "x-group-limit", flow.group_limit);
  set_number(table, "x-group-rate", flow.group_rate);
  set_number(table, "x-rate-limit", flow.rate);
  set_number(table, "x-breaker-failures", flow.breaker_failures);
  set_number(table, "x-breaker-probe-max", flow.breaker_failures > 0 ? kDelayMaxMs : 0);
  set_number(table, "x-job-deadline", queue.deadline_ms);
  if (queue.ids.source == IdSource::none) return table;
  table.set("x-job-id-by",
            FieldValue::text(queue.ids.source == IdSource::header ? "header:job" : "message-id"));
  if (queue.ids.keeps_first) table.set("x-job-keep", FieldValue::text("first"));
  set_number(table, "x-job-window", queue.ids.window_ms);
  return table;
}

QueuePlan draw_queue(const Plan& plan, Random& random) {
  QueuePlan queue;
  queue.name = "w" + std::to_string(plan.queues.size());
  queue.fed = plan.uses(Feature::feeds, random);
  queue.trash = plan.uses(Feature::trash, random);
  queue.has_due_by = plan.uses(Feature::due_times, random);
  queue.quorum = random.one_in(4);
  queue.due_times = queue.has_due_by || (queue.quorum && plan.has(Feature::due_times));
  queue.priorities = !queue.quorum && plan.uses(Feature::priorities, random);
  queue.polled = random.one_in(5);
  if (!random.one_in(5)) {
    queue.delay_ms = random.size(1, kDelayMaxMs);
    // Under a rate, retries may take every turn until they reach their limit.
    queue.limit = !plan.has(Feature::rates) && random.one_in(2) ? 1000 : random.between(1, 4);
    queue.by_rule = plan.uses(Feature::rules, random);
    queue.retry_rejected = queue.by_rule && random.one_in(3);
    if (plan.uses(Feature::deadlines, random)) queue.deadline_ms = random.between(1000, 2000);
  }
  if (plan.uses(Feature::expiry, random)) queue.ttl_ms = random.size(20, 60'000);
  if (plan.uses(Feature::wait_queues, random)) queue.wait_ms = random.size(1, kDelayMaxMs);
  if (plan.uses(Feature::length_limits, random)) {
    constexpr std::array kOverflows{"reject-publish", "drop-head", "reject-publish-dlx"};
    queue.max_length = random.size(1, 40);
    queue.overflow = kOverflows.at(random.below(queue.quorum ? 2 : 3));
  }
  queue.flow = plan.draw_flow(queue, random);
  return queue;
}

}  // namespace

IdPlan draw_id_plan(Random& random) {
  IdPlan ids;
  ids.source = static_cast<IdSource>(random.weighted({1, 4, 3}));
  ids.keeps_first = ids.source != IdSource::none && random.one_in(2);
  if (ids.keeps_first && !random.one_in(3)) ids.window_ms = random.size(20, 3'600'000);
  return ids;
}

FieldTable QueuePlan::arguments() const {
  FieldTable table;
  if (!by_rule) {
    table = flow_arguments(*this);
    set_number(table, "x-delayed-retry-min", delay_ms);
    set_number(table, "x-delayed-retry-max", delay_ms > 0 ? kDelayMaxMs : 0);
    set_number(table, "x-delivery-limit", limit);
  }
  if (fed) table.set("x-stream-source", FieldValue::text(kStream));
  if (quorum) table.set("x-queue-type", FieldValue::text("quorum"));
  if (max_length > 0) table.set("x-overflow", FieldValue::text(overflow));
  set_number(table, "x-max-length", max_length);
  set_number(table, "x-max-priority", priorities ? 2 : 0);
  set_number(table, "x-message-ttl", ttl_ms);
  if (!has_exchange) return table;
  table.set("x-dead-letter-exchange", FieldValue::text(trash ? "missing" : ""));
  table.set("x-dead-letter-routing-key", FieldValue::text(name + ".dead"));
  return table;
}

FieldTable QueuePlan::wait_arguments() const {
  FieldTable table;
  set_number(table, "x-message-ttl", wait_ms);
  table.set("x-dead-letter-exchange", FieldValue::text(""));
  table.set("x-dead-letter-routing-key", FieldValue::text(name));
  table.set("x-dead-letter-strategy", FieldValue::text("at-least-once"));
  return table;
}

RetryRuleInfo QueuePlan::rule() const {
  RetryRuleInfo made{"/", name, "^" + name + "$", 0, {delay_ms, {}, kDelayMaxMs, limit, {}, {}}};
  made.flow = *read_settings(kFlowRows, flow_arguments(*this), &SettingKey::argument);
  if (retry_rejected) made.flow.set("retry_rejected", FieldValue::boolean(true));
  return made;
}

Plan::Plan(Random& random, bool with_ids)
    : keys(random.between(2, 6)),
      messages(random.size(20, 300)),
      burst(random.size(1, 40)),
      failure_percent(random.size(2, 90)) {
  const uint64_t percent = random.between(25, 85);
  for (size_t i = 0; i < features.size(); ++i) features[i] = random.percent(percent);
  for (uint64_t n = random.size(1, 3); n > 0; --n) queues.push_back(draw_queue(*this, random));
  if (!with_ids) return;
  job_ids = random.size(3, messages);
  if (!random.one_in(3)) cancel_percent = random.size(3, 40);
  if (random.one_in(3)) transaction_percent = 50;
  if (random.one_in(2)) aimed_crash_percent = random.size(5, 40);
  burst = random.size(1, burst);  // The publishers then go on through more crashes.
  for (QueuePlan& queue : queues) queue.ids = draw_id_plan(random);
}

void Plan::make_careless(Random& random) {
  is_careless = true;
  for (QueuePlan& queue : queues) {
    // Such a queue refuses a letter from its wait queue, and may let it die at once.
    if (!queue.keeps_jobs() || queue.overflow == "reject-publish-dlx" || random.one_in(3)) continue;
    queue.has_exchange = false;
    queue.trash = true;
  }
}

FlowPlan Plan::draw_flow(const QueuePlan& queue, Random& random) const {
  FlowPlan flow;
  flow.ordered = !queue.priorities && uses(Feature::order, random);
  flow.strict = flow.ordered && queue.delay_ms > 0 && random.one_in(3);
  flow.grouped = flow.ordered || uses(Feature::groups, random);
  flow.suspects = uses(Feature::suspects, random);
  if (flow.grouped && random.one_in(3)) flow.group_limit = random.between(1, 3);
  if (flow.grouped && uses(Feature::rates, random)) flow.group_rate = random.size(5, 1000);
  if (has(Feature::rates) && random.one_in(3)) flow.rate = random.size(20, 1000);
  if (queue.delay_ms > 0 && uses(Feature::breakers, random))
    flow.breaker_failures = random.between(1, 4);
  return flow;
}

uint64_t Plan::bound_ms() const {
  uint64_t longest = 0;
  for (const QueuePlan& queue : queues) {
    uint64_t bound = 3 * kDelayMaxMs;
    if (has(Feature::suspects)) bound += kShortAsideMs;  // A wait outlasts the setting.
    if (queue.deadline_ms > 0) bound += 11 * queue.deadline_ms + 3000;  // job-spec 22
    if (queue.wait_ms > 0) bound += kHeldLetterPauseMs;
    if (queue.flow.breaker_failures > 0) bound += 4 * (keys + 1) * kDelayMaxMs;  // probes in turn
    longest = std::max(longest, bound);
  }
  return longest;
}

}  // namespace tarry::sim::mix
