#include "broker/policy/queue_flow.h"

#include "broker/policy/protected_queue.h"
#include "broker/policy/queue_retry.h"
#include "broker/policy/work_queues.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {

void MergedFlow::leave_to_work_queues(std::string_view setting, std::string_view role) {
  if (role.empty() || !values.find(setting)) return;
  values.erase(setting);
  skipped.push_back(
      {find_setting(kFlowRows, setting),
       "requires a pattern that spells out the queue's name, because it is " + std::string(role)});
}

MergedFlow merge_flow(const QueueIdentity& identity, const QueueEntry& entry, bool has_retries,
                      const FlowValues& changes, const RetryRule* rule) {
  const RetryRule* protection = rule && rule->info.protects ? rule : entry.flow().protection.get();
  MergedFlow out = protection ? harmless_flow(identity, entry, *protection) : MergedFlow();
  const auto lay_over = [&out](const FlowValues& stronger) {
    for (const auto& [name, value] : stronger.entries) out.values.set(name, value);
  };
  if (rule && rule != protection) lay_over(rule->info.flow);
  // One id rightly comes several times to a queue for waits, errors or replies, where dropping one
  // of them would lose a message. So a rule gives ids to such a queue only by name.
  const RetryRule* giver = rule && rule->info.flow.find("job_id_by") ? rule : protection;
  if (giver && out.values.find("job_id_by") && !giver->spells_out(identity.name))
    out.leave_to_work_queues("job_id_by", role_of(identity, entry).reason);
  lay_over(entry.flow().declared);
  lay_over(changes);
  std::erase_if(out.skipped, [&](const auto& one) { return out.values.find(one.key->name); });
  for (SkippedSetting& one : drop_skipped(out.values, has_retries, identity, &SettingKey::name))
    out.skipped.push_back(std::move(one));
  return out;
}

MergedFlow merge_flow(const QueueIdentity& identity, const QueueEntry& entry) {
  const QueueFlow& flow = entry.flow();
  return merge_flow(identity, entry, has_retries(identity, entry, *entry.retry_override),
                    flow.changes, flow.rule.get());
}

void merge_flow_settings(const QueueIdentity& identity, const QueueEntry& entry,
                         QueueSettings& out) {
  if (!entry.own_flow) return;
  const QueueFlow& flow = entry.flow();
  FlowSettings settings = flow_settings_of(merge_flow(identity, entry).values), jobs;
  settings.paused_until_ms = flow.pause_ends_ms();
  if (settings.breaker_by) {
    settings.group_by = settings.breaker_by;
    settings.takes_turns = false;
  }
  if (settings.group_by) settings.exceptions = flow.exceptions;
  std::swap(jobs.job_due_by, settings.job_due_by);
  std::swap(jobs.job_deadline_ms, settings.job_deadline_ms);
  std::swap(jobs.retry_rejected, settings.retry_rejected);
  std::swap(jobs.job_id_by, settings.job_id_by);
  std::swap(jobs.job_keep, settings.job_keep);
  std::swap(jobs.job_window_ms, settings.job_window_ms);
  const auto shared = [](const FlowSettings& part) {
    return part == FlowSettings() ? nullptr : std::make_shared<const FlowSettings>(part);
  };
  out.flow = shared(settings);
  out.jobs = shared(jobs);
}

}  // namespace tarry
