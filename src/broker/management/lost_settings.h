#pragma once

// Finds the settings that a change takes away from queues (flow-spec 4).

#include "broker/core.h"
#include "broker/policy/rule_choice.h"
#include "tarrymq/broker/management/retry_rules.h"

namespace tarry {

/// It needs the registry's lock, and a shared one is enough.
SettingNames settings_in_effect(const Vhost& vhost, const Registry& registry,
                                const QueueEntry& entry);
/// Takes the lock in slices, so a shard should not call it.
SettingLosses losses_by(const Core& core, std::string_view vhost, const RuleChange& change);
/// The same for a policy that is in effect.
SettingLosses losses_to_policy(const Core& core, std::string_view vhost, std::string_view policy);

}  // namespace tarry
