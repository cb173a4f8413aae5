#pragma once

// What each storage format has added (docs/internals/storage-versions.md), and which of that an
// object uses. A cluster asks these functions before it accepts an object, and so does the check
// for going back.

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "broker/core.h"
#include "broker/policy/queue_arguments.h"
#include "tarrymq/broker/schedule.h"

namespace tarry {

/// Something that older releases refuse or misread.
struct Feature {
  uint32_t format;
  std::string_view what;  // a plural
  /// The minor number of the first version that knows it, if that is later than its format.
  uint32_t later_version = 0;
};
using Features = std::vector<Feature>;

namespace feature {

inline constexpr Feature kFlow{6, "flow settings"};
inline constexpr Feature kDelayLists{6, "lists of delays"};
inline constexpr Feature kPauses{6, "pauses"};
inline constexpr Feature kGroupExceptions{6, "exceptions of groups"};
inline constexpr Feature kRedriveFilters{7, "filters other than reason, queue and header"};
inline constexpr Feature kPlannedFilters{7, "filters for planned messages", 12};
inline constexpr Feature kDiscardedFilters{7, "filters for discarded messages", 18};
inline constexpr Feature kLinks{8, "shovels and upstreams"};
inline constexpr Feature kFederation{8, "federated queues"};
inline constexpr Feature kStreams{9, "streams and the queues that they feed"};
inline constexpr Feature kReplays{9, "replays"};
inline constexpr Feature kTrash{10, "trashes"};
inline constexpr Feature kDeadLetterQueues{10, "retry settings with a dead_letter_queue"};
inline constexpr Feature kHeldLinks{10, "links that are paused on a copy"};
inline constexpr Feature kRetryTypes{11, "retry settings with a type"};
inline constexpr Feature kRulesByType{11, "rules for one type of queue"};
inline constexpr Feature kShovelPlaces{11, "places in streams and old bindings"};
inline constexpr Feature kAsIsLinks{11, "links that move messages as they are"};
inline constexpr Feature kWebhookKeys{11, "webhooks with headers or a proxy"};
inline constexpr Feature kOnDemandLinks{11, "shovels with dest-on-demand", 19};
inline constexpr Feature kJobSettings{
    12, "job_due_by, job_deadline, retry_rejected and keys from type, json or a list"};
inline constexpr Feature kRetriesOfRule{12, "arguments that require the retries of a rule"};
inline constexpr Feature kRuleExceptions{12, "rules that leave queues out"};
inline constexpr Feature kJobIds{13, "job ids and keys from message-id"};
inline constexpr Feature kSchedules{13, "schedules"};
inline constexpr Feature kCronDays{13, "cron lines with L or #", 18};
inline constexpr Feature kKinds{14, "kinds (breaker_by)"};
inline constexpr Feature kProtectMark{14, "rules with the mark protects"};
inline constexpr Feature kDiscarded{15, "discarded messages"};
inline constexpr Feature kTrashWithoutQueue{15, "trashes of deleted queues"};
inline constexpr Feature kSchedulePauses{15, "schedules with a pause"};
inline constexpr Feature kScheduleIdHeaders{15, "schedules with an id_header"};
inline constexpr Feature kDuplicates{16, "duplicates in the trash"};
inline constexpr Feature kEarlierTtls{16, "messages that are exempt from a policy's TTL"};
inline constexpr Feature kKeptBacklogs{16, "transient messages that the queue has stored"};

}  // namespace feature

inline constexpr uint32_t kNewestFormat = 16;
/// Returns the minor number of the version that added a format.
uint32_t first_version_of(uint32_t format);

/// Returns false in a cluster that may still have a node that does not know `format`.
bool may_use_format(const Core& core, uint32_t format);
/// Returns 406 for the first feature whose format may not be used.
Result<void, PeerError> check_format(const Core& core, const Features& features);

Features flow_features(const FlowValues& values);
Features retry_features(const RetryOverride& settings);
Features rule_features(const RetryRuleInfo& rule);
Features policy_features(const PolicyInfo& policy);
Features vhost_features(const VhostInfo& vhost);
Features redrive_features(const RedriveRequest& request);
Features schedule_features(const ScheduleSpec& schedule);
/// `checked` is the result of check_queue() with retries from anywhere.
Features queue_features(const QueueDeclare& declare, const CheckedQueue& checked);

}  // namespace tarry
