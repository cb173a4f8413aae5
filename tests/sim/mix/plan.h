#pragma once

#include <array>
#include <bitset>
#include <set>
#include <string>
#include <vector>

#include "sim/sim_random.h"
#include "tarrymq/amqp/field_table.h"
#include "tarrymq/broker/management/retry_rules.h"

namespace tarry::sim::mix {

inline constexpr const char* kStream = "events";
inline constexpr uint64_t kDelayMaxMs = 1000, kPlannedMaxMs = 60'000, kHeldLetterPauseMs = 11'000;
/// A message that is set aside for longer than this is not waited for (flow-spec 28).
inline constexpr uint64_t kShortAsideMs = 16'000;

/// What a seed turns on or off. With few features on, each of them gets far.
enum class Feature : uint8_t {
  feeds,
  replays,
  trims,
  trash,
  wait_queues,
  groups,
  order,
  rates,
  breakers,
  suspects,
  rules,
  due_times,
  deadlines,
  length_limits,
  expiry,
  priorities,
  transient_messages,
  body_files,
  little_memory,
  outages,
  hangs,
  pauses,
  purges,
  actions,
};
inline constexpr std::array kFeatureNames{"feeds",
                                          "replays",
                                          "trims",
                                          "trash",
                                          "wait_queues",
                                          "groups",
                                          "order",
                                          "rates",
                                          "breakers",
                                          "suspects",
                                          "rules",
                                          "due_times",
                                          "deadlines",
                                          "length_limits",
                                          "expiry",
                                          "priorities",
                                          "transient_messages",
                                          "body_files",
                                          "little_memory",
                                          "outages",
                                          "hangs",
                                          "pauses",
                                          "purges",
                                          "actions"};

/// The settings that an operator may change while the queue is in use. 0 stands for none.
struct FlowPlan {
  bool grouped = false, ordered = false, strict = false, suspects = false;
  uint64_t group_limit = 0, group_rate = 0, rate = 0, breaker_failures = 0;
};

enum class IdSource : uint8_t { none, message_id, header };
/// What a message has in each source. 0 stands for no id.
using JobIdValues = std::array<uint64_t, 3>;

struct IdPlan {
  IdSource source = IdSource::none;
  bool keeps_first = false;
  uint64_t window_ms = 0;
  friend bool operator==(const IdPlan&, const IdPlan&) = default;
};
IdPlan draw_id_plan(Random& random);

/// A queue with workers. Its dead letters go to its trash or to NAME.dead, and NAME.wait leads
/// into it.
struct QueuePlan {
  std::string name;
  bool fed = false, quorum = false, priorities = false, by_rule = false, trash = false;
  bool has_due_by = false, retry_rejected = false;
  bool due_times = false;  // A quorum queue has them without that setting.
  bool polled = false;  // Its reliable worker uses basic.get.
  uint64_t delay_ms = 0, limit = 0, deadline_ms = 0, ttl_ms = 0, wait_ms = 0, max_length = 0;
  std::string overflow;
  FlowPlan flow;
  IdPlan ids;
  uint64_t paused_until_ms = 0;
  std::set<uint64_t> paused_keys;

  bool has_exchange = true;  // Without one, all that it removes is in its trash.
  bool has_had_policy = false, has_policy = false;
  uint64_t policy_lifted_ms = UINT64_MAX;  // when the end of the latest policy was answered

  bool keeps_jobs() const { return delay_ms > 0 || has_due_by || ids.source != IdSource::none; }
  bool removes_by_itself() const { return ttl_ms > 0 || max_length > 0 || has_had_policy; }
  bool pauses(uint64_t key, uint64_t at_ms) const {
    return at_ms < paused_until_ms || (flow.grouped && paused_keys.contains(key));
  }
  FieldTable arguments() const;
  FieldTable wait_arguments() const;
  RetryRuleInfo rule() const;
};

/// What a seed has drawn, and what the operator has made of it since.
struct Plan {
  Plan(Random& random, bool with_ids);
  bool has(Feature feature) const { return features[static_cast<size_t>(feature)]; }
  /// Draws whether one queue or message uses a feature.
  bool uses(Feature feature, Random& random) const { return has(feature) && !random.one_in(3); }
  bool has_stream() const { return has(Feature::feeds) || has(Feature::replays); }
  void make_careless(Random& random);
  FlowPlan draw_flow(const QueuePlan& queue, Random& random) const;
  /// Returns how long the settings can keep all healthy messages from a free worker.
  uint64_t bound_ms() const;

  std::bitset<kFeatureNames.size()> features;
  std::vector<QueuePlan> queues;
  uint64_t keys = 0;  // Messages have the keys from 1 to this, or 0 for none.
  uint64_t messages = 0, burst = 0, failure_percent = 0;
  uint64_t job_ids = 0;  // Messages have the ids from 1 to this.
  uint64_t cancel_percent = 0, transaction_percent = 0, aimed_crash_percent = 0;
  std::set<uint64_t> failing_keys;
  bool is_careless = false;  // The operator purges, deletes and sets policies that remove messages.
};

}  // namespace tarry::sim::mix
