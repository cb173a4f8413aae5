#pragma once

// Says what a change of policies or rules does to queues, by resolving each with and without it.

#include <functional>

#include "broker/core.h"
#include "broker/policy/rule_choice.h"
#include "tarrymq/broker/management/preview.h"

namespace tarry {

/// A queue as it would be after a change.
struct QueueAfter {
  const Vhost& vhost;
  const QueueEntry& entry;
  QueueInputs inputs;
  bool is_released = false;  // It would no longer be the dead-letter queue of anything.
};

/// Visits each queue that the change may concern, in the order of the names. Returns false if the
/// vhost is missing. It takes the registry's lock in slices, so a shard should not call it.
bool each_queue_after(const Core& core, std::string_view vhost, const RuleChange& change,
                      const std::function<void(const QueueAfter&)>& visit);
/// Adds what would change for this queue. It needs the registry's lock.
void add_difference(const Core& core, const QueueAfter& queue, SettingsPreview& out);
/// Does both. Unless `in_full`, it leaves out the empty queues that have no rule before or after.
void add_preview(const Core& core, std::string_view vhost, const RuleChange& change, bool in_full,
                 SettingsPreview& out);
SettingsPreview preview_of(const Core& core, std::string_view vhost, const RuleChange& change,
                           bool in_full = false);
/// Says what other overrides in `inputs` would do. It needs the registry's lock.
SettingsPreview preview_of(const Core& core, const QueueEntry& entry, const QueueInputs& inputs);

}  // namespace tarry
