#include "sim/scenario/scenario.h"

namespace tarry::scenario {
namespace {

// clang-format off
constexpr std::array kActionNames{
    "declare", "remove", "purge", "bind", "unbind", "publish", "get",
    "inspect", "consume", "cancel", "settle", "commit", "rollback", "recover", "close_channel",
    "disconnect", "cut",
    "list_waiting", "redeliver_waiting", "dead_letter_waiting", "drop_waiting", "purge_companion",
    "remove_companion", "set_override", "remove_override", "set_rule", "remove_rule", "set_policy",
    "redrive", "cancel_redrive", "set_flow", "pause", "resume", "close_breakers", "set_group",
    "show_group", "purge_group",
    "wait", "stop", "kill", "power_cut"};
constexpr std::array kOptionNames{
    "transient", "exclusive", "auto_delete", "min", "delays", "multiplier", "max", "max_age",
    "type", "limit", "ttl", "expires", "max_length", "max_bytes", "overflow", "dead_letter",
    "at_least_once", "priorities", "single_active",
    "group_by", "group_order", "group_limit", "group_rate", "rate", "breaker", "probe_max",
    "hold_max", "isolate",
    "exchange", "count", "priority", "padding", "own_count", "delay", "no_ack", "prefetch",
    "verdict", "pick", "multiple", "error", "uncommitted", "key",
    "if_unused", "if_empty", "target", "reason", "keep_budget", "paced", "dry_run", "pattern",
    "paused", "ms", "disk_calls", "when_due", "after_answer", "after_turns"};
constexpr std::array kVerdictNames{
    "reject", "ack", "discard", "put_back", "nack", "retry", "permanent"};
// clang-format on
static_assert(kActionNames.size() == static_cast<size_t>(Action::power_cut) + 1);
static_assert(kOptionNames.size() == kOptionCount);

std::string pattern_matching(int queues) {
  if (queues == kEveryQueue) return ".*";  // this also matches the internal queues
  std::string pattern = "^q[x";
  for (int queue = 0; queue < kQueues; ++queue) {
    if ((queues >> queue & 1) != 0) pattern += static_cast<char>('0' + queue);
  }
  return pattern + "]$";
}

}  // namespace

std::string queue_name(int queue) {
  if (queue == kHolding) return "amq.delayed-" + exchange_name(kDelayedFanout);
  return {'q', static_cast<char>('0' + queue)};
}

std::string rule_name(int rule) { return {'r', static_cast<char>('0' + rule)}; }

std::string exchange_name(int destination) {
  if (destination == kFanout) return "amq.fanout";
  if (destination == kDelayedFanout) return "later";
  return destination == kMissingExchange ? "missing" : "";
}

const char* action_name(Action action) { return kActionNames.at(static_cast<size_t>(action)); }

std::string value_name(Option option, int value) {
  switch (option) {
    case Option::type:
      return kRetryOnNames.at(value);
    case Option::overflow:
      return kWhenFullNames.at(value);
    case Option::reason:
      return kReasonNames.at(value);
    case Option::verdict:
      return kVerdictNames.at(value);
    case Option::pattern:
      return pattern_matching(value);
    case Option::group_by:
      return kKeySourceNames.at(value);
    case Option::group_order:
      return kOrderingNames.at(value);
    case Option::key:
      return kKeyNames.at(value);
    case Option::group_rate:
    case Option::rate:
      return "1/" + std::to_string(kRates.at(value).ms) + "ms burst " +
             std::to_string(kRates.at(value).burst);
    case Option::delays:
      return (value > 1 ? value_name(option, value - 1) + "," : "") +
             std::to_string(kDelays.at(value - 1)) + "ms";
    case Option::dead_letter:
    case Option::exchange:
    case Option::target:
      return value < kQueues ? queue_name(value) : exchange_name(value);
    default:
      return std::to_string(value);
  }
}

std::string describe(const Step& step) {
  std::string text;
  if (step.action < Action::wait)
    text = step.actor == kOperator ? "operator: " : "client " + std::to_string(step.actor) + ": ";
  text += action_name(step.action);
  const bool of_channel = step.action >= Action::cancel && step.action <= Action::cut;
  if (step.action < Action::wait && !of_channel)
    text.append(" ").append(step.changes_rule() ? rule_name(step.queue) : queue_name(step.queue));
  for (size_t i = 0; i < kOptionCount; ++i) {
    if (step.options[i] == kUnset) continue;
    text.append(" ").append(kOptionNames[i]).append("=");
    text += value_name(static_cast<Option>(i), step.options[i]);
  }
  return text;
}

std::string describe(const Scenario& scenario) {
  return std::to_string(scenario.steps.size()) + " steps, " + std::to_string(scenario.shards) +
         " shard(s)" + (scenario.small_segments ? ", small segments" : "") +
         (scenario.little_memory ? ", little memory" : "");
}

}  // namespace tarry::scenario
