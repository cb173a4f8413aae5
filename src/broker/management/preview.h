#pragma once

// Says what a change of policies or rules does to queues, by resolving each with and without it.

#include <functional>

#include "broker/core.h"
#include "broker/policy/rule_choice.h"
#include "tarrymq/broker/management/preview.h"

namespace tarry {

/// Returns those settings in effect whose loss is reported (flow-spec 4).
SettingNames losable_settings(const Resolved& resolved);

/// Visits each queue that the change may concern, with the inputs that it would have, in the order
/// of the names. Returns false if the vhost is missing. It takes the registry's lock in slices, so
/// a shard should not call it.
bool each_queue_after(
    const Core& core, std::string_view vhost, const RuleChange& change,
    const std::function<void(const Vhost&, const QueueEntry&, const QueueInputs&)>& visit);
/// Adds what the inputs `after` would change for this queue.
void add_difference(const Registry& registry, const QueueEntry& entry, const QueueInputs& after,
                    SettingsPreview& out);
/// Does both. Unless `in_full`, it leaves out the queues that have no rule before or after.
SettingsPreview preview_of(const Core& core, std::string_view vhost, const RuleChange& change,
                           bool in_full = false);
/// Finds only the losses, for which it looks at fewer queues.
SettingLosses losses_of(const Core& core, std::string_view vhost, const RuleChange& change);

}  // namespace tarry
