#pragma once

// Merges the flow override, the arguments and the retry rule of a queue (flow-spec 3). These
// functions need the registry's lock, and a shared one is enough.

#include <memory>
#include <vector>

#include "broker/registry/registry.h"

namespace tarry {

struct MergedFlow {
  FlowValues values;  // They are in effect.
  std::vector<SkippedSetting> skipped;

  bool has_groups() const { return values.find("group_by") || values.find("breaker_by"); }
  /// Skips a setting if there is one. `role` says why the queue seems to be no work queue.
  void leave_to_work_queues(std::string_view setting, std::string_view role);
};
/// Returns what would be in effect on the queue with this override and this winning rule, if any.
MergedFlow merge_flow(const QueueIdentity& identity, const QueueEntry& entry, bool has_retries,
                      const FlowValues& changes, const RetryRule* rule);
MergedFlow merge_flow(const QueueIdentity& identity, const QueueEntry& entry);
/// Sets `flow` and `jobs` to the settings that are in effect.
void merge_flow_settings(const QueueIdentity& identity, const QueueEntry& entry,
                         QueueSettings& out);

}  // namespace tarry
