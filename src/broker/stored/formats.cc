#include "broker/stored/formats.h"

#include <algorithm>
#include <iterator>
#include <sstream>

#include "broker/registry/link_changes.h"
#include "broker/stored/definition_codec.h"
#include "broker/stored/flow_format.h"
#include "broker/vhost/declare.h"

namespace tarry {
namespace {

/// No name of a weekday has an L, and the month stands between the two fields for days.
bool counts_days_of_month(const std::string& cron) {
  std::istringstream line(cron);
  const std::vector<std::string> fields(std::istream_iterator<std::string>(line), {});
  return fields.size() >= 5 &&
         (fields.back() + fields[fields.size() - 3]).find_first_of("Ll#") != std::string::npos;
}

}  // namespace

uint32_t first_version_of(uint32_t format) {
  constexpr uint32_t kLastLikeItsVersion = 12, kLaterVersions[] = {14, 17, 18, 22};
  static_assert(kLastLikeItsVersion + std::size(kLaterVersions) == kNewestFormat);
  if (format <= kLastLikeItsVersion) return format;
  return format > kNewestFormat ? UINT32_MAX : kLaterVersions[format - kLastLikeItsVersion - 1];
}

bool may_use_format(const Core& core, uint32_t format) {
  return !core.options.cluster_format || core.options.cluster_format() >= format;
}

Result<void, PeerError> check_format(const Core& core, const Features& features) {
  for (const Feature& one : features) {
    if (may_use_format(core, one.format)) continue;
    return PeerError::precondition_failed(std::string(one.what) +
                                          " need a newer format than the cluster uses: upgrade all "
                                          "nodes and run tarrymqctl cluster finish-upgrade");
  }
  return {};
}

Features flow_features(const FlowValues& values) {
  Features used;
  if (values.find("breaker_by")) used.push_back(feature::kKinds);
  if (needs_id_format(values)) used.push_back(feature::kJobIds);
  if (needs_job_format(values)) used.push_back(feature::kJobSettings);
  if (!values.empty()) used.push_back(feature::kFlow);
  return used;
}

Features retry_features(const RetryOverride& settings) {
  Features used;
  if (settings.type) used.push_back(feature::kRetryTypes);
  if (settings.dead_letter_queue) used.push_back(feature::kDeadLetterQueues);
  if (settings.delays) used.push_back(feature::kDelayLists);
  return used;
}

Features rule_features(const RetryRuleInfo& rule) {
  Features used;
  if (rule.protects) used.push_back(feature::kProtectMark);
  std::ranges::copy(flow_features(rule.flow), std::back_inserter(used));
  std::ranges::copy(retry_features(rule.settings), std::back_inserter(used));
  if (rule.apply_to == kWorkQueues || !rule.except.empty())
    used.push_back(feature::kRuleExceptions);
  if (rule.apply_to != "queues" && rule.apply_to != kWorkQueues)
    used.push_back(feature::kRulesByType);
  return used;
}

Features policy_features(const PolicyInfo& policy) {
  return federates(policy.definition) ? Features{feature::kFederation} : Features();
}

Features vhost_features(const VhostInfo& vhost) {
  const bool makes_streams = declarable_queue_type(vhost.default_queue_type) == QueueType::stream;
  return makes_streams ? Features{feature::kStreams} : Features();
}

Features redrive_features(const RedriveRequest& request) {
  Features used;
  if (request.replay) used.push_back(feature::kReplays);
  if (!definition::later_terms(request.filter).empty()) used.push_back(feature::kRedriveFilters);
  for (const MessageState state : request.filter.states) {
    if (state == MessageState::dropped) used.push_back(feature::kTrash);
    if (state == MessageState::planned) used.push_back(feature::kPlannedFilters);
    if (state == MessageState::discarded) used.push_back(feature::kDiscardedFilters);
  }
  return used;
}

Features schedule_features(const ScheduleSpec& schedule) {
  Features used{feature::kSchedules};
  if (!schedule.id_header.empty()) used.push_back(feature::kScheduleIdHeaders);
  if (counts_days_of_month(schedule.cron)) used.push_back(feature::kCronDays);
  return used;
}

Features queue_features(const QueueDeclare& declare, const CheckedQueue& checked) {
  Features used = flow_features(checked.flow);
  if (declare.arguments.find(kRetryDelaysArgument)) used.push_back(feature::kDelayLists);
  if (!checked.flow.empty() && !check_queue(checked.identity.vhost, declare))
    used.push_back(feature::kRetriesOfRule);
  if (checked.identity.type == QueueType::stream || declare.arguments.find(kStreamSource))
    used.push_back(feature::kStreams);
  return used;
}

}  // namespace tarry
