#pragma once

// Merges the override, the arguments and the retry rule of a queue (retry-spec 43). These
// functions need the registry's lock, and a shared one is enough.

#include <string>
#include <string_view>

#include "broker/registry/registry.h"

namespace tarry {

/// Returns why the queue cannot have retries, or "".
std::string_view retry_obstacle(const QueueIdentity& identity);
/// Returns why a rule leaves the queue alone, or "".
std::string_view retry_rule_obstacle(const QueueIdentity& identity, const QueueEntry& entry);
/// Returns the rule from which the queue takes settings, or null.
const RetryRule* ruling_retry_rule(const QueueIdentity& identity, const QueueEntry& entry);
/// Returns true if the queue's arguments or this override give it retries.
bool has_own_retries(const QueueIdentity& identity, const QueueEntry& entry,
                     const RetryOverride& changes);
/// Returns true if the queue has retries with this override.
bool has_retries(const QueueIdentity& identity, const QueueEntry& entry,
                 const RetryOverride& changes);
/// Puts the queue's retry settings and its own delivery limit into a copy of `entry.declared`.
void merge_retry_settings(const QueueIdentity& identity, const QueueEntry& entry,
                          QueueSettings& settings);

RetryInfo retry_info(const Registry& registry, const Vhost& vhost, const QueueEntry& entry);
/// Returns a sentence for each way in which the override or the rule does not do what it says.
std::vector<std::string> retry_warnings(const RetryInfo& info, const QueueEntry& entry,
                                        const QueueSettings& effective);
/// Returns true if the queue's argument, or else its policy, has the delivery limit -1.
bool asks_for_no_limit(const QueueEntry& entry);
/// Logs a warning if the queue matches a rule that has to leave it alone (retry-spec 44).
void log_if_rule_skips(const QueueEntry& entry);

}  // namespace tarry
