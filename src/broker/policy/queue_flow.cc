#include "broker/policy/queue_flow.h"

#include "broker/policy/queue_retry.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {

MergedFlow merge_flow(const QueueIdentity& identity, const QueueEntry& entry, bool has_retries,
                      const FlowValues& changes, const FlowValues& of_rule) {
  MergedFlow out{of_rule, {}};
  for (const FlowValues* stronger : {&entry.flow().declared, &changes}) {
    for (const auto& [name, value] : stronger->entries) out.values.set(name, value);
  }
  out.skipped = drop_skipped(out.values, has_retries, identity.max_priority > 0, &SettingKey::name);
  return out;
}

MergedFlow merge_flow(const QueueIdentity& identity, const QueueEntry& entry) {
  const QueueFlow& flow = entry.flow();
  return merge_flow(identity, entry, has_retries(identity, entry, *entry.retry_override),
                    flow.changes, flow.rule_values());
}

void merge_flow_settings(const QueueIdentity& identity, const QueueEntry& entry,
                         QueueSettings& out) {
  if (!entry.own_flow) return;
  const QueueFlow& flow = entry.flow();
  FlowSettings settings = flow_settings_of(merge_flow(identity, entry).values), jobs;
  settings.paused_until_ms = flow.pause_ends_ms();
  if (settings.group_by) settings.exceptions = flow.exceptions;
  std::swap(jobs.job_due_by, settings.job_due_by);
  std::swap(jobs.job_deadline_ms, settings.job_deadline_ms);
  std::swap(jobs.retry_rejected, settings.retry_rejected);
  const auto shared = [](const FlowSettings& part) {
    return part == FlowSettings() ? nullptr : std::make_shared<const FlowSettings>(part);
  };
  out.flow = shared(settings);
  out.jobs = shared(jobs);
}

}  // namespace tarry
