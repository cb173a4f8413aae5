#include "broker/policy/queue_flow.h"

#include "broker/policy/queue_retry.h"
#include "broker/policy/work_queues.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {
namespace {

/// One id rightly comes several times to a queue for waits, errors or replies, where dropping one
/// of them would lose a message. So a rule gives ids to such a queue only by name.
void keep_ids_to_work_queues(const QueueIdentity& identity, const QueueEntry& entry,
                             const RetryRule& rule, MergedFlow& out) {
  if (!out.values.find("job_id_by") || rule.spells_out(identity.name)) return;
  const std::string kind(why_no_work_queue(identity, entry));
  if (kind.empty()) return;
  out.values.erase("job_id_by");
  out.skipped.push_back(
      {find_setting(kFlowRows, "job_id_by"),
       "requires a pattern that spells out the queue's name, because it is " + kind});
}

}  // namespace

MergedFlow merge_flow(const QueueIdentity& identity, const QueueEntry& entry, bool has_retries,
                      const FlowValues& changes, const RetryRule* rule) {
  MergedFlow out{rule ? rule->info.flow : FlowValues(), {}};
  if (rule && !changes.find("job_id_by") && !entry.flow().declared.find("job_id_by"))
    keep_ids_to_work_queues(identity, entry, *rule, out);
  for (const FlowValues* stronger : {&entry.flow().declared, &changes}) {
    for (const auto& [name, value] : stronger->entries) out.values.set(name, value);
  }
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
