#pragma once

// A scenario is a list of steps. Every sublist is a valid scenario too, and every option may be
// left out, so a scenario can be shrunk without knowing what its steps mean.

#include <algorithm>
#include <array>
#include <compare>
#include <cstdint>
#include <string>
#include <vector>

namespace tarry::scenario {

constexpr int kUnset = -1;

// Clients use the queues below kQueues. kHolding keeps the messages of the delayed exchange.
constexpr int kQueues = 3, kHolding = kQueues;
constexpr int kPriorities = 3;

// A step that changes a retry rule has the rule's number in `queue`. Its option `pattern` has a bit
// for each queue that the rule matches.
constexpr int kRules = 3, kEveryQueue = (1 << kQueues) - 1;

// A message is sent to a queue's number, through the default exchange, or to one of these.
constexpr int kFanout = kQueues, kDelayedFanout = kQueues + 1, kMissingExchange = kQueues + 2;

// Each client has one channel. Clients 0 and 1 use confirms.
constexpr int kTransactingClient = 2, kPlainClient = 3, kClients = 4, kOperator = kClients;

// clang-format off
enum class Action {
  // Clients and the operator do these.
  declare, remove, purge, bind, unbind, publish, get,
  // Only clients do these.
  inspect, consume, cancel, settle, commit, rollback, recover, close_channel, disconnect, cut,
  // Only the operator does these.
  list_waiting, redeliver_waiting, dead_letter_waiting, drop_waiting, purge_companion,
  remove_companion, set_override, remove_override, set_rule, remove_rule, set_policy, redrive,
  cancel_redrive, set_flow, pause, resume, close_breakers, set_group, show_group, purge_group,
  // These happen to the machine.
  wait, stop, kill, power_cut,
};

enum class Option {
  // These describe queues. Messages, overrides, rules, policies and redrives share some of them.
  transient, exclusive, auto_delete, min, delays, multiplier, max, max_age, type, limit, ttl, expires,
  max_length, max_bytes, overflow, dead_letter, at_least_once, priorities, single_active,
  group_by, group_order, group_limit, group_rate, rate, breaker, probe_max, hold_max, isolate,
  // These describe messages, consumers and settlements.
  exchange, count, priority, padding, own_count, delay, no_ack, prefetch, verdict, pick, multiple,
  error, uncommitted, key,
  // These describe the other actions.
  if_unused, if_empty, target, reason, keep_budget, paced, dry_run, pattern, paused, ms,
  disk_calls,
  // A step begins when the broker is at rest, unless it has one of these.
  when_due, after_answer, after_turns,
};
// clang-format on
constexpr size_t kOptionCount = static_cast<size_t>(Option::after_turns) + 1;
inline constexpr std::array kFlowOptions{
    Option::group_by, Option::group_order, Option::group_limit, Option::group_rate, Option::rate,
    Option::breaker,  Option::probe_max,   Option::hold_max,    Option::isolate};

/// Says how a delivery ends. `retry` and `permanent` are publishes to amq.retry.
enum class Verdict { reject, ack, discard, put_back, nack, retry, permanent, closed, recovered };

enum Reason { kRejected, kExpired, kMaxLength, kDeliveryLimit, kMaxAge, kReasons };
inline constexpr std::array kReasonNames{"rejected", "expired", "maxlen", "delivery_limit",
                                         "max_age"};
enum RetryOn { kFailed, kReturned, kAll, kDisabled };
inline constexpr std::array kRetryOnNames{"failed", "returned", "all", "disabled"};
enum WhenFull { kDropHead, kRejectPublish, kRejectPublishDlx };
inline constexpr std::array kWhenFullNames{"drop-head", "reject-publish", "reject-publish-dlx"};
enum KeySource { kByHeader, kByRoutingKey, kByQueue };
inline constexpr std::array kKeySourceNames{"header:key", "routing-key", "queue"};
enum Ordering { kNoOrder, kKeep, kStrict };
inline constexpr std::array kOrderingNames{"none", "keep", "strict"};

// Headers and routing keys give the same keys. The number 0 stands for a missing key.
inline constexpr std::array kKeyNames{"", "q0", "q1", "q2", "*"};
constexpr int kOnlyKey = 4, kKeys = 5;

/// The options `rate` and `group_rate` name one of these.
struct Spacing {
  int ms = 0, burst = 1;
};
inline constexpr std::array<Spacing, 5> kRates{{{40}, {300}, {1000, 2}, {2500}, {4000, 3}}};
/// The option `delays` says how many of these the list has.
inline constexpr std::array kDelays{1000, 300, 2500};

/// A paced redrive moves one message in this time.
constexpr int kRedrivePaceMs = 1000;

struct Step {
  Action action = Action::wait;
  int actor = 0, queue = 0;
  uint64_t seed = 0;  // decides the order in which threads run, and what a power cut loses
  std::array<int, kOptionCount> options{};

  Step() { options.fill(kUnset); }
  int operator[](Option option) const { return options[static_cast<size_t>(option)]; }
  bool has(Option option) const { return (*this)[option] != kUnset; }
  int get(Option option, int fallback) const { return has(option) ? (*this)[option] : fallback; }
  void set(Option option, int value = 1) { options[static_cast<size_t>(option)] = value; }
  Verdict verdict() const { return static_cast<Verdict>(get(Option::verdict, 0)); }
  bool durable() const { return !has(Option::transient) && !has(Option::exclusive); }
  bool overlaps() const { return has(Option::after_answer) || has(Option::after_turns); }
  bool has_delay() const { return has(Option::min) || has(Option::delays); }
  bool has_flow() const {
    return std::any_of(kFlowOptions.begin(), kFlowOptions.end(), [&](Option o) { return has(o); });
  }
  bool changes_rule() const { return action == Action::set_rule || action == Action::remove_rule; }
  bool crashes() const { return action == Action::kill || action == Action::power_cut; }
  friend auto operator<=>(const Step&, const Step&) = default;
};

struct Scenario {
  size_t shards = 1;
  bool small_segments = false;
  bool little_memory = false;  // records and due times have to be read from the disk
  std::vector<Step> steps;
  friend bool operator==(const Scenario&, const Scenario&) = default;
};

std::string queue_name(int queue);
std::string rule_name(int rule);
/// Returns "" for a queue's number.
std::string exchange_name(int destination);
const char* action_name(Action action);
/// Returns an option's value as the broker spells it.
std::string value_name(Option option, int value);
std::string describe(const Step& step);
std::string describe(const Scenario& scenario);

}  // namespace tarry::scenario
