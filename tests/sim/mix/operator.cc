#include "sim/mix/operator.h"

#include <algorithm>

#include "sim/sim_topology.h"
#include "tarrymq/broker/management/flows.h"
#include "tarrymq/broker/management/policies.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/management/streams.h"

namespace tarry::sim::mix {

template <class Then>
auto Operator::answer(bool may_fail, Then then) {
  asked_ = std::make_shared<bool>();
  return [=, this, asked = std::weak_ptr(asked_)](auto result) {
    if (asked.expired()) return;
    asked_.reset();
    trace(result ? "has an answer" : "is refused: " + result.error().text);
    if (result) return then(result);
    if (!may_fail && !scene_.disk_trouble)
      scene_.report.fault("the operator is refused: " + result.error().text);
  };
}

auto Operator::answer(bool may_fail) {
  return answer(may_fail, [this](const auto&) { change_ = nullptr; });
}

void Operator::attach(Management* management) {
  management_ = management;
  replay_interrupted_ = true;
  asked_.reset();
}

void Operator::repeat_change() {
  if (const auto send = change_; send && !awaits_answer()) send();
}

void Operator::change(size_t queue, const std::string& what, std::function<void()> send) {
  trace(what + " in " + scene_.plan.queues[queue].name);
  scene_.ledger.doubt(Doubt::flow, queue);
  change_ = std::move(send);
  repeat_change();
}

void Operator::act() {
  if (awaits_answer() || change_) return repeat_change();
  Plan& plan = scene_.plan;
  const size_t index = random_.below(plan.queues.size());
  QueuePlan& queue = plan.queues[index];
  const uint64_t key = random_.between(1, plan.keys);
  const auto draws = [&](Feature feature, uint64_t n) {
    return plan.has(feature) && random_.one_in(n);
  };
  if (plan.is_careless && queue.keeps_jobs() && act_carelessly(index, key)) return;
  if (draws(Feature::outages, 2)) {
    const bool ends = plan.failing_keys.erase(key) > 0;
    if (!ends) plan.failing_keys.insert(key);
    scene_.report.trace("the key " + std::to_string(key) + (ends ? " recovers" : " fails"));
  }
  if (queue.paused_until_ms == UINT64_MAX && random_.one_in(2)) return pause(index, 0);
  if (draws(Feature::pauses, 15)) {
    return pause(index,
                 random_.one_in(2) ? UINT64_MAX : scene_.ledger.now_ms() + random_.size(1, 30'000));
  }
  if (queue.flow.grouped && draws(Feature::pauses, 4))
    return pause_key(index, key, !queue.paused_keys.contains(key));
  if (queue.by_rule && random_.one_in(6)) {
    queue.flow = plan.draw_flow(queue, random_);
    return put_rule(index);
  }
  if (queue.by_rule && plan.job_ids > 0 && random_.one_in(5)) {
    queue.ids = draw_id_plan(random_);
    return put_rule(index);
  }
  if (draws(Feature::purges, 10)) return purge(index, key);
  if (draws(Feature::trims, 10)) return trim();
  if (!queue.fed && draws(Feature::replays, 2)) return replay(index);
  if (draws(Feature::actions, 2)) act_on_failures(index);
}

bool Operator::act_carelessly(size_t queue, uint64_t key) {
  const QueuePlan& plan = scene_.plan.queues[queue];
  FieldTable limits;
  switch (random_.below(10)) {
    case 0:
      purge(queue, key);
      return true;
    case 1:
      trace("purges the companion of " + plan.name);
      scene_.ledger.discarding(queue);
      management_->queues->purge(login_, "/", "amq.retry-" + plan.name, answer(true));
      return true;
    case 2:
      limits.set("message-ttl", FieldValue::int64(static_cast<int64_t>(random_.size(1, 5000))));
      if (!plan.fed && plan.max_length == 0 && random_.one_in(2))
        limits = {{{"max-length", FieldValue::int64(static_cast<int64_t>(random_.below(10)))}}};
      put_policy(queue, plan.has_policy ? FieldTable() : limits);
      return true;
    case 3:
      act_on(queue, MessageState::discarded, {});
      return true;
    default:
      return false;
  }
}

void Operator::put_policy(size_t queue, FieldTable definition) {
  QueuePlan& plan = scene_.plan.queues[queue];
  plan.has_policy = !definition.entries.empty();
  plan.has_had_policy = true;
  plan.policy_lifted_ms = UINT64_MAX;
  const std::string what = "sets the policy " + describe_arguments(definition);
  // A policy that limits nothing stands for none, and can be set again after a crash.
  if (!plan.has_policy) definition.set("max-length", FieldValue::int64(INT32_MAX));
  PolicyInfo policy;
  policy.vhost = "/";
  policy.name = plan.name;
  policy.pattern = "^" + plan.name + "$";
  policy.apply_to = "queues";
  policy.definition = std::move(definition);
  const auto stored = [this, &plan](const auto&) {
    change_ = nullptr;
    if (!plan.has_policy) plan.policy_lifted_ms = scene_.ledger.now_ms();
  };
  change(queue, what, [this, policy, stored] {
    management_->policies->put(policy, false, answer(false, stored));
  });
}

void Operator::remove(size_t queue) {
  trace("deletes " + scene_.plan.queues[queue].name);
  scene_.ledger.discarding(queue);
  scene_.report.count("deletions");
  management_->queues->remove(login_, "/", scene_.plan.queues[queue].name, false, false, answer());
}

void Operator::declare(const std::string& name, FieldTable arguments) {
  trace("declares " + name + " " + describe_arguments(arguments));
  QueueDeclare request;
  request.name = name;
  request.durable = true;
  request.arguments = std::move(arguments);
  management_->queues->declare(login_, "/", request, answer());
}

void Operator::put_rule(size_t queue) {
  const QueuePlan& plan = scene_.plan.queues[queue];
  const RetryRuleInfo rule = plan.rule();
  scene_.ledger.ids_requested(queue);
  change(queue,
         "sets " + describe_arguments(rule.flow) + "min=" + std::to_string(plan.delay_ms) +
             " limit=" + std::to_string(plan.limit),
         [this, rule, queue] {
           management_->retry_rules->put(login_, rule, answer(false, [this, queue](const auto&) {
                                           change_ = nullptr;
                                           scene_.ledger.ids_in_effect(queue);
                                         }));
         });
}

void Operator::pause(size_t queue, uint64_t until_ms) {
  QueuePlan& plan = scene_.plan.queues[queue];
  plan.paused_until_ms = until_ms;
  std::optional<Pause> wanted;
  if (until_ms > 0) wanted = {"", scene_.ledger.now_ms()};
  if (wanted && until_ms != UINT64_MAX) wanted->until_ms = until_ms;
  change(queue, wanted ? "pauses all" : "ends the pause", [this, &plan, wanted] {
    management_->flows->put_pause({login_, "/", plan.name}, wanted, answer());
  });
}

void Operator::pause_key(size_t queue, uint64_t key, bool paused) {
  QueuePlan& plan = scene_.plan.queues[queue];
  plan.paused_keys.erase(key);
  if (paused) plan.paused_keys.insert(key);
  const std::string text = std::to_string(key);
  change(queue, (paused ? "pauses the key " : "resumes the key ") + text, [=, this, &plan] {
    management_->flows->put_exception({login_, "/", plan.name}, text, {.paused = paused}, answer());
  });
}

void Operator::purge(size_t queue, uint64_t key) {
  const QueuePlan& plan = scene_.plan.queues[queue];
  // The rules for ids say nothing of what is in the trash.
  const bool may_lose = !plan.keeps_jobs() || scene_.plan.job_ids > 0;
  scene_.ledger.discarding(queue);
  if (plan.flow.grouped && !random_.one_in(4)) {
    trace("purges the key " + std::to_string(key) + " in " + plan.name);
    if (may_lose) scene_.ledger.doubt(Doubt::presence, queue, key);
    return management_->flows->purge_group({login_, "/", plan.name}, std::to_string(key), answer());
  }
  trace("purges " + plan.name);
  if (may_lose) scene_.ledger.doubt(Doubt::presence, queue);
  management_->queues->purge(login_, "/", plan.name, answer());
}

void Operator::act_on_failures(size_t queue) {
  const QueuePlan& plan = scene_.plan.queues[queue];
  MessageState state = plan.trash ? MessageState::dropped : MessageState::dead;
  FailureOrder order;
  if (random_.one_in(2)) {
    state = plan.due_times && random_.one_in(3) ? MessageState::planned : MessageState::waiting;
    order.act = static_cast<WaitingAct>(random_.below(scene_.plan.has(Feature::purges) ? 4 : 3));
  }
  if (order.act == WaitingAct::postpone)
    order.delay_ms = static_cast<uint32_t>(random_.size(1, kDelayMaxMs));
  if (order.act == WaitingAct::redeliver && random_.one_in(3)) order.rate = random_.size(20, 1000);
  if (random_.one_in(3)) {
    order.filter.header = "key";
    order.filter.value = std::to_string(random_.between(1, scene_.plan.keys));
  }
  act_on(queue, state, order);
}

void Operator::act_on(size_t queue, MessageState state, FailureOrder order) {
  constexpr std::array kVerbs{"retries", "postpones", "dead-letters", "drops"};
  const std::string name =
      scene_.plan.queues[queue].name + (state == MessageState::dead ? ".dead" : "");
  trace(kVerbs.at(static_cast<size_t>(order.act)) + std::string(" what is ") +
        message_state_name(state) + " in " + name);
  if (order.act == WaitingAct::drop) scene_.ledger.doubt(Doubt::presence, queue);
  if (order.act == WaitingAct::redeliver)
    scene_.ledger.doubt(state == MessageState::planned ? Doubt::due_times : Doubt::delays, queue);
  if (order.act == WaitingAct::dead_letter) scene_.ledger.doubt(Doubt::deaths, queue);
  if (!is_in_companion(state)) scene_.ledger.doubt(Doubt::redrives, queue);
  if (state == MessageState::discarded || scene_.plan.is_careless) scene_.ledger.restoring(queue);
  order.filter.states = {state};
  order.filter.dropped_only = true;
  order.filter.stored_in = name;
  management_->failures->act(login_, "/", order, answer(true, [this](const auto& outcome) {
                               scene_.report.count("messages that an operator acted on",
                                                   outcome->affected);
                             }));
}

void Operator::replay(size_t queue) {
  const auto& stream = scene_.ledger.stream();
  auto next = stream.lower_bound(replayed_until_[queue]);
  look_at_replay();
  if (replay_id_ != 0 || redrives_run() || next == stream.end()) return;
  RedriveRequest request;
  request.target = scene_.plan.queues[queue].name;
  if (random_.one_in(3)) request.rate = random_.size(20, 1000);
  ReplayRange& range = request.replay.emplace();
  range.from = range.to = {StreamPoint::Kind::offset, next->first};
  replayed_.clear();
  replay_interrupted_ = false;
  for (uint64_t n = random_.size(2, 100); n > 0 && next != stream.end(); --n, ++next) {
    range.to.value = next->first;
    scene_.ledger.expect(replayed_.emplace_back(queue, next->second));
  }
  replayed_until_[queue] = range.to.value + 1;
  trace("replays " + range.from.text() + " to " + range.to.text() + " into " + request.target);
  management_->retries->start_redrive(
      login_, "/", kStream, request,
      answer(true, [this](const auto& started) { replay_id_ = started->id; }));
}

void Operator::look_at_replay() {
  if (replay_id_ == 0) return;
  const auto info = management_->retries->redrive(replay_id_);
  if (info && info->state == "running") return;
  replay_id_ = 0;
  if (!info || info->queue != kStream) return;
  trace("sees a replay " + info->state + " after " + std::to_string(info->moved) + ": " +
        info->reason);
  // One that has stopped has copied an unbroken beginning. A power cut may have left later copies.
  constexpr std::string_view kRepeats = "which repeats ";
  uint64_t unbroken = info->moved;
  if (const size_t at = info->reason.find(kRepeats); replay_interrupted_ && at != std::string::npos)
    unbroken -= std::stoull(info->reason.substr(at + kRepeats.size()));
  scene_.report.count("replayed copies behind a gap", info->moved - unbroken);
  if (info->state != "completed" && unbroken < replayed_.size()) replayed_.resize(unbroken);
  for (const CopyId& id : replayed_) scene_.ledger.promised(id);
}

void Operator::trim() {
  if (scene_.ledger.stream().empty()) return;
  const uint64_t offset = random_.between(0, scene_.ledger.stream().rbegin()->first);
  trace("trims the stream before " + std::to_string(offset));
  scene_.ledger.trimmed(offset);
  for (uint64_t& until : replayed_until_) until = std::max(until, offset);
  management_->streams->change(login_, "/", kStream,
                               {StreamChange::Kind::trim, "", {StreamPoint::Kind::offset, offset}},
                               answer());
}

bool Operator::redrives_run() const {
  return std::ranges::any_of(management_->retries->redrives(),
                             [](const RedriveInfo& info) { return info.state == "running"; });
}

void Operator::expect_no_loss() {
  management_->failures->causes(login_, "/", "", answer(false, [this](const auto& list) {
                                  for (const TrashFinding& one : list->trash) {
                                    if (one.loss)
                                      scene_.report.fault(one.queue + " reports: " + one.text);
                                  }
                                }));
}

void Operator::list_all(std::vector<FoundMessage>& listed) {
  const SearchQuery query{
      .filter = *MessageFilter::parse({{"state", "any"}}), .limit = 10'000, .payload_bytes = 4};
  management_->failures->search(login_, "/", query, answer(false, [this, &listed](auto& page) {
                                  for (const std::string& problem : page->problems)
                                    scene_.report.fault(problem);
                                  listed = std::move(page->messages);
                                }));
}

}  // namespace tarry::sim::mix
