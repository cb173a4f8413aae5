#include "sim/scenario/generator.h"

#include <utility>
#include <vector>

#include "sim/sim_random.h"

namespace tarry::scenario {
namespace {

using enum Option;

// More messages find little more, and the model has to try many more orders.
constexpr int kMessagesMax = 12;

// clang-format off
constexpr std::pair<Action, uint32_t> kActionWeights[] = {
    {Action::publish, 36}, {Action::get, 36}, {Action::settle, 60}, {Action::wait, 16},
    {Action::declare, 5}, {Action::remove, 4}, {Action::purge, 2}, {Action::bind, 3},
    {Action::unbind, 1}, {Action::inspect, 3}, {Action::consume, 12}, {Action::cancel, 4},
    {Action::commit, 3}, {Action::rollback, 2}, {Action::recover, 3}, {Action::close_channel, 4},
    {Action::disconnect, 2}, {Action::cut, 3}, {Action::list_waiting, 3},
    {Action::redeliver_waiting, 3}, {Action::dead_letter_waiting, 3}, {Action::drop_waiting, 1},
    {Action::purge_companion, 2}, {Action::remove_companion, 1}, {Action::set_override, 3},
    {Action::remove_override, 1}, {Action::set_rule, 2}, {Action::remove_rule, 1},
    {Action::set_policy, 4}, {Action::redrive, 8}, {Action::cancel_redrive, 1}, {Action::stop, 3},
    {Action::kill, 4}, {Action::power_cut, 3},
    {Action::set_flow, 6}, {Action::pause, 3}, {Action::resume, 2}, {Action::close_breakers, 1},
    {Action::set_group, 5}, {Action::show_group, 4}, {Action::purge_group, 2}};
// clang-format on
static_assert(kRules == kQueues, "add_random() draws a rule's number as it draws a queue");
constexpr size_t kBasicActions = 4;  // every scenario has the first ones

/// Each scenario leaves out some actions and options and favors others, so that rare ones meet.
class Generator {
 public:
  explicit Generator(uint64_t seed) : random_(seed) {
    for (const auto& [action, weight] : kActionWeights) {
      const bool left_out = action >= Action::set_flow && action < Action::wait && !flows_;
      const int factor = weights_.size() < kBasicActions ? 1 : one_of({0, 0, 1, 1, 3});
      weights_.push_back(left_out ? 0 : weight * factor);
    }
    for (int& factor : favor_) factor = one_of({0, 0, 1, 1, 2});
  }

  Scenario run() {
    scenario_.shards = random_.between(1, 3);
    scenario_.small_segments = random_.one_in(2);
    scenario_.little_memory = random_.one_in(3);
    switches_retries_ = random_.one_in(flows_ ? 5 : 2);
    for (int queue = 0; queue < kQueues; ++queue) declare(queue, true);
    for (int n = between(0, 4) + (flows_ ? 2 : 0); n > 0; --n) add_random(Action::publish);
    for (int n = between(20, switches_retries_ ? 50 : 70); n > 0; --n) {
      if (switches_retries_ && random_.one_in(7)) switch_retries();
      if (declared_[0].has(group_order) && random_.one_in(20)) crash_between_messages();
      if (declared_[0].has(isolate) && random_.one_in(20)) crash_workers();
      if (declared_[0].has(breaker) && random_.one_in(20)) fail_beside_a_worker();
      add_random(kActionWeights[random_.weighted(weights_)].first);
    }
    // These steps show every message that is left.
    for (int client = 0; client < kClients; ++client) add(Action::cut, client, 0);
    add(Action::wait, 0, 0).set(ms, 12'000);
    for (int queue = 0; queue < kQueues; ++queue) {
      add(Action::list_waiting, kOperator, queue);
      if (flows_) {
        add(Action::get, kOperator, queue).set(verdict, static_cast<int>(Verdict::put_back));
        last().set(count, 100);
      }
      Step& get = add(Action::get, kOperator, queue);
      get.set(verdict, static_cast<int>(Verdict::ack));
      get.set(count, 100);
    }
    return scenario_;
  }

 private:
  int between(int lowest, int highest) {
    return static_cast<int>(random_.between(lowest, highest));
  }
  template <class T>
  T one_of(std::initializer_list<T> values) {
    return values.begin()[random_.below(values.size())];
  }
  int duration() { return one_of({1, 300, 1000, 1000, 2500, 4000, 9000}); }

  Step& add(Action action, int actor, int queue) {
    Step& step = scenario_.steps.emplace_back();
    step.action = action;
    step.actor = actor;
    step.queue = queue;
    step.seed = random_.next();
    return step;
  }
  Step& last() { return scenario_.steps.back(); }
  bool maybe(int percent, Option option, int value = 1) {
    if (between(0, 99) >= percent * favor_[static_cast<size_t>(option)]) return false;
    last().set(option, value);
    return true;
  }
  void maybe_overlap(int percent) {
    if (!maybe(percent, after_answer)) maybe(percent, after_turns, one_of({0, 0, 1, 2, 3, 5, 8}));
    if (!last().overlaps()) maybe(10, when_due);
  }

  void add_random(Action action) {
    add_random(action, flows_ && random_.one_in(2) ? 0 : one_of({0, 0, 0, 1, 1, 2}));
  }

  void add_random(Action action, int queue) {
    if (action == Action::declare) return declare(queue, random_.one_in(4));
    if (action == Action::publish && messages_ >= kMessagesMax) return;
    int actor = between(0, action <= Action::get ? kOperator : kClients - 1);
    if (action >= Action::list_waiting) actor = kOperator;
    // Most settlements and operator actions would otherwise find no message to work on.
    if (action == Action::settle && random_.one_in(2)) add(Action::get, actor, queue);
    if (action >= Action::list_waiting && action <= Action::set_policy && random_.one_in(2))
      add(Action::get, kOperator, queue).set(count, between(1, 3));
    add(action, actor, queue);
    add_options();
    if (action != Action::wait) maybe_overlap(action > Action::wait ? 45 : 18);
    if (last().has(paced) && random_.one_in(2))
      add(Action::cancel_redrive, kOperator, last().queue);
    if (action == Action::pause && !last().has(ms)) {
      for (int n = between(0, 4); n > 0; --n)
        add_random(kActionWeights[random_.weighted(weights_)].first);
      if (!random_.one_in(8)) add_random(Action::resume, queue);
    }
    if (action == Action::remove && !random_.one_in(5)) declare(queue, random_.one_in(2));
    if (action > Action::wait) declare_lost_queues();
  }

  /// Turns the retries of q0 on or off while its messages are in the states where that matters.
  void switch_retries() {
    if (random_.one_in(2)) add_random(Action::publish, 0);
    const bool in_transaction = random_.one_in(switched_on_.empty() ? 4 : 2);
    if (in_transaction) {
      add(Action::get, kTransactingClient, 0);
      add(Action::settle, kTransactingClient, 0).set(verdict, static_cast<int>(Verdict::retry));
      last().set(uncommitted);
      if (!switched_on_.empty()) last().set(delay, one_of({300, 7000}));
    }
    for (int n = between(0, 2); n > 0; --n)
      add(Action::get, kOperator, 0).set(count, between(1, 3));
    if (random_.one_in(3)) add(Action::get, between(0, kClients - 1), 0);
    add_switch();
    maybe_overlap(30);
    if (in_transaction) follow_closely(Action::commit, kTransactingClient);
    if (random_.one_in(2)) follow_closely(Action::get, between(0, kClients - 1));
    if (random_.one_in(8)) add_random(Action::remove, 0);
    if (!random_.one_in(3)) return;
    follow_closely(one_of({Action::kill, Action::power_cut, Action::power_cut, Action::stop}), 0);
    declare_lost_queues();
  }

  /// Crashes just after a message of q0 has ended and the next of its group may have gone out.
  void crash_between_messages() {
    const int client = between(0, kClients - 1);
    add(Action::get, client, 0);
    add(Action::settle, client, 0)
        .set(verdict, static_cast<int>(one_of({Verdict::ack, Verdict::ack, Verdict::discard})));
    add(Action::get, client, 0).set(after_answer);
    add(one_of({Action::kill, Action::power_cut}), 0, 0).set(after_answer);
    declare_lost_queues();
  }

  /// One worker of q0 after another ends with its messages. Some settle a few of them first.
  void crash_workers() {
    const int client = between(0, kClients - 1);
    const Action ending = one_of({Action::cut, Action::cut, Action::cut, Action::close_channel});
    for (int n = between(2, 5); n > 0; --n) {
      add(Action::consume, client, 0).set(prefetch, between(1, 4));
      if (random_.one_in(3)) add_random(Action::settle, 0);
      add(ending, client, 0);
      if (random_.one_in(2)) add(Action::wait, 0, 0).set(ms, duration());
    }
  }

  /// One worker of q0 fails several jobs while another is present.
  void fail_beside_a_worker() {
    const int failing = between(0, kClients - 1), other = (failing + between(1, 3)) % kClients;
    add(one_of({Action::get, Action::consume}), other, 0).set(prefetch, 1);
    if (random_.one_in(2))
      add(Action::settle, other, 0).set(verdict, static_cast<int>(Verdict::ack));
    add(Action::consume, failing, 0).set(prefetch, between(1, 3));
    for (int n = between(1, 4); n > 0; --n) add(Action::settle, failing, 0);
  }

  /// Adds a rule or an override for q0, or removes the one that came last.
  void add_switch() {
    if (!switched_on_.empty() && !random_.one_in(4)) {
      const auto [removal, number] = switched_on_.back();
      switched_on_.pop_back();
      add(removal, kOperator, number);
      return;
    }
    const bool by_rule = !random_.one_in(3);
    add(by_rule ? Action::set_rule : Action::set_override, kOperator,
        by_rule ? between(0, kRules - 1) : 0);
    add_options();
    if (!last().has_delay()) last().set(min, 2500);
    if (last().has(pattern)) last().set(pattern, last()[pattern] | 1);
    const std::pair undoing(by_rule ? Action::remove_rule : Action::remove_override, last().queue);
    std::erase(switched_on_, undoing);
    switched_on_.push_back(undoing);
  }

  void follow_closely(Action action, int actor) {
    add(action, actor, 0);
    add_options();
    if (random_.one_in(3)) return last().set(after_answer);
    if (!random_.one_in(4)) last().set(after_turns, one_of({0, 1, 2, 3, 4, 6, 10}));
  }

  void declare_lost_queues() {
    for (int lost = 0; lost < kQueues; ++lost) {
      if (declared_[lost].has(transient) || declared_[lost].has(exclusive)) declare(lost, false);
    }
  }

  void declare(int queue, bool new_arguments) {
    add(Action::declare, between(0, kOperator), queue);
    if (new_arguments) {
      add_queue_options();
      declared_[queue] = last();
    }
    last().options = declared_[queue].options;
    if (last().has(exclusive)) last().actor %= kClients;
    const int actor = last().actor;
    maybe_overlap(20);
    for (int to : {kFanout, kDelayedFanout}) {
      if (random_.one_in(2)) add(Action::bind, actor, queue).set(exchange, to);
    }
  }

  void add_queue_options() {
    maybe(12, transient);
    maybe(5, exclusive);
    maybe(8, auto_delete);
    const int retry_percent = last().queue == 0 ? 85 : 40;
    if (random_.percent(switches_retries_ ? 15 : retry_percent)) {
      last().set(min, one_of({300, 1000, 2500, 6000}));
      add_retry_options();
      maybe(35, type, between(kFailed, kDisabled));
    }
    maybe(switches_retries_ ? 15 : 45, limit, between(0, 3));
    maybe(20, ttl, one_of({0, 1000, 2500, 4000, 9000, 9000}));
    maybe(8, expires, one_of({2500, 9000}));
    if (maybe(30, max_length, between(0, 3)) || maybe(12, max_bytes, between(10, 120)))
      last().set(overflow, between(kDropHead, kRejectPublishDlx));
    const int next = (last().queue + 1) % kQueues;
    if (random_.percent(80)) {
      last().set(dead_letter, one_of({next, next, next, next, 0, 2, kFanout, kMissingExchange}));
      maybe(30, at_least_once);
    }
    maybe(25, priorities, between(1, kPriorities - 1));
    maybe(20, single_active);
    if (flows_ && random_.percent(last().queue == 0 ? 85 : 35))
      add_flow_options(last().has_delay() && last()[type] != kDisabled, last().has(priorities));
  }

  /// Now and then a setting lacks its prerequisite, but not in a declaration, which would fail.
  void add_flow_options(bool has_retries, bool has_priorities) {
    const auto draw = [&](int percent, Option option, int value) {
      if (random_.percent(percent)) last().set(option, value);
    };
    const bool careless = last().action == Action::set_flow && random_.one_in(6);
    draw(70, group_by,
         one_of({kByHeader, kByHeader, kByHeader, kByHeader, kByRoutingKey, kByQueue}));
    if (last().has(group_by) || careless) {
      if (!has_priorities || careless)
        draw(60, group_order,
             between(careless ? kNoOrder : kKeep, has_retries || careless ? kStrict : kKeep));
      draw(35, group_limit, between(1, 2));
      draw(20, group_rate, any_rate());
    }
    draw(20, rate, any_rate());
    if (has_retries || careless) draw(50, breaker, one_of({1, 1, 2, 2, 3}));
    if (last().has(breaker) || careless) {
      draw(40, probe_max, one_of({50, 300, 1000}));
      draw(30, hold_max, duration());
    }
    draw(35, isolate, last().action == Action::declare || !random_.one_in(4));
  }
  int any_rate() { return static_cast<int>(random_.below(kRates.size())); }

  void add_retry_options() {
    if (!maybe(40, multiplier, between(1, 3)) && last().has(min) &&
        maybe(25, delays, between(1, 3)))
      last().set(min, kUnset);
    maybe(25, max, one_of({300, 2000, 5000}));
    maybe(20, max_age, duration());
  }

  void add_message_options() {
    if (last().actor != kOperator) maybe(30, count, between(2, 3));
    messages_ += last().get(count, 1);
    if (maybe(25, exchange, between(kFanout, kDelayedFanout)) && last()[exchange] == kDelayedFanout)
      last().set(delay, duration());
    if (flows_ && !random_.one_in(5)) last().set(key, one_of({1, 1, 2, 2, 3}));
    maybe(15, transient);
    maybe(40, priority, between(1, kPriorities));
    maybe(25, ttl, random_.one_in(10) ? 0 : duration());
    maybe(switches_retries_ ? 30 : 10, own_count, 7);
    maybe(30, padding, one_of({10, 40, 40, 700}));
    if (last().actor == kTransactingClient) maybe(25, uncommitted);
  }

  void add_settlement_options() {
    using enum Verdict;
    const Verdict how =
        one_of({reject, reject, reject, nack, nack, retry, retry, ack, discard, permanent});
    last().set(verdict, static_cast<int>(how));
    last().set(pick, between(0, 5));
    if (how == retry) maybe(40, delay, one_of({0, 300, 1000, 7000}));
    if (how == retry || how == permanent) maybe(50, error, between(1, 99));
    if (how == ack || how == nack || how == discard) maybe(30, multiple);
    maybe(25, uncommitted);
  }

  void add_redrive_options() {
    last().queue = one_of({0, 1, 1, 2});
    maybe(last().queue == 0 ? 90 : 30, target, (last().queue + between(1, 2)) % kQueues);
    maybe(30, limit, between(1, 2));
    maybe(15, reason, between(kRejected, kMaxAge));
    maybe(40, keep_budget);
    maybe(40, paced);
    maybe(10, dry_run);
  }

  void add_options() {
    switch (last().action) {
      case Action::publish:
        return add_message_options();
      case Action::settle:
        return add_settlement_options();
      case Action::redrive:
        return add_redrive_options();
      case Action::bind:
      case Action::unbind:
        return last().set(exchange, between(kFanout, kDelayedFanout));
      case Action::cancel:
        return last().set(pick, between(0, 5));
      case Action::wait:
        return last().set(ms, duration());
      case Action::get:
        if (last().actor != kOperator) return void(maybe(8, no_ack));
        last().set(verdict, std::min(between(0, 5), static_cast<int>(Verdict::put_back)));
        return last().set(count, between(1, 4));
      case Action::consume:
        if (!maybe(8, no_ack) && !random_.one_in(4)) last().set(prefetch, between(1, 3));
        maybe(25, priority, between(1, 2));
        maybe(5, exclusive);
        break;
      case Action::remove:
        maybe(15, if_unused);
        [[fallthrough]];
      case Action::remove_companion:
        maybe(20, if_empty);
        break;
      case Action::redeliver_waiting:
      case Action::dead_letter_waiting:
      case Action::drop_waiting:
        maybe(25, count, between(1, 2));
        [[fallthrough]];
      case Action::list_waiting:
      case Action::purge_companion:
        if (random_.one_in(4)) last().queue = kHolding;
        break;
      case Action::set_override:
        maybe(50, min, one_of({300, 1500}));
        maybe(40, limit, between(0, 4));
        return add_retry_options();
      case Action::set_rule:
        last().set(min, one_of({300, 700, 2000, 5000}));
        if (!random_.one_in(4)) last().set(pattern, between(0, kEveryQueue));
        maybe(50, priority, between(1, 2));
        maybe(40, limit, between(0, 4));
        return add_retry_options();
      case Action::set_policy:
        maybe(40, ttl, duration());
        maybe(30, max_length, between(0, 3));
        maybe(30, limit, between(0, 3));
        break;
      case Action::set_flow:
        if (random_.one_in(4)) break;  // this removes the override
        return add_flow_options(declared_[last().queue].has_delay(),
                                declared_[last().queue].has(priorities));
      case Action::pause:
        maybe(50, ms, duration());
        break;
      case Action::set_group:
        maybe(30, group_limit, between(1, 3));
        maybe(30, group_rate, any_rate());
        maybe(35, paused);
        [[fallthrough]];
      case Action::show_group:
      case Action::purge_group:
        return last().set(key, one_of({1, 1, 2, 2, 3, kOnlyKey}));
      case Action::kill:
      case Action::power_cut:
        maybe(30, disk_calls, between(1, 10));
        [[fallthrough]];
      case Action::stop:
        maybe(30, ms, duration());
        break;
      default:
        break;
    }
  }

  sim::Random random_;
  const bool flows_ = random_.one_in(2);  // queues have flow settings, and messages have keys
  std::vector<uint32_t> weights_;
  std::array<int, kOptionCount> favor_{};
  std::array<Step, kQueues> declared_;
  bool switches_retries_ = false;  // most queues are then declared without retries
  std::vector<std::pair<Action, int>> switched_on_;  // how to remove what add_switch() has set
  int messages_ = 0;
  Scenario scenario_;
};

}  // namespace

Scenario generate(uint64_t seed) { return Generator(seed).run(); }

}  // namespace tarry::scenario
