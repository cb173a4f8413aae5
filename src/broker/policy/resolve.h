#pragma once

// Merges the sources of a queue's settings (retry-spec 43, flow-spec 3). Nothing here needs a lock.

#include <optional>
#include <string_view>
#include <vector>

#include "broker/policy/queue_inputs.h"

namespace tarry {

/// What the rest of the broker adds to a queue's settings.
struct Surroundings {
  bool stores_every_job = true;
  bool takes_dead_letters = false;  // A rule or an override names the queue.
  std::optional<uint64_t> consumer_timeout_ms{};
};

struct Resolved {
  QueueSettings settings;            // without the queue's pause and exceptions
  std::vector<QueueSetting> values;  // all that a source names, and why some have no effect
  FlowValues flow{};                 // those of the flow settings that are in effect
  /// The arguments' retry settings, and those of the rule that the queue takes them from.
  RetryOverride declared{}, of_rule{};
  const RetryRule* rule = nullptr;  // It points into the inputs.

  const QueueSetting* find(std::string_view name) const { return find_in_effect(values, name); }
  bool has_groups() const { return flow.find("group_by") || flow.find("breaker_by"); }
  /// Returns the flow settings that lack a prerequisite.
  std::vector<SkippedSetting> skipped_flow() const;
};

Resolved resolve(const QueueIdentity& identity, const QueueInputs& inputs,
                 const Surroundings& around = {});

/// Returns why the queue cannot have retries, or "".
std::string_view retry_obstacle(const QueueIdentity& identity);
/// Returns why a rule gives the queue no retries, or "".
std::string_view retry_rule_obstacle(const QueueIdentity& identity, const QueueInputs& inputs);
/// Returns true if the queue's arguments or its override give it retries.
bool has_own_retries(const QueueIdentity& identity, const QueueInputs& inputs);
bool has_retries(const QueueIdentity& identity, const QueueInputs& inputs);
/// Returns true if the queue's argument, or else its policy, has the delivery limit -1.
bool asks_for_no_limit(const QueueInputs& inputs);
/// Logs a warning if the queue matches a rule that has to leave it alone (retry-spec 44).
void log_if_rule_skips(const QueueIdentity& identity, const QueueInputs& inputs);

}  // namespace tarry
