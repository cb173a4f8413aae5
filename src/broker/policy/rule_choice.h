#pragma once

// Chooses the retry rules of a queue (flow-spec 4). These functions need the registry's lock, and a
// shared one is enough.

#include <string>

#include "broker/registry/registry.h"

namespace tarry {

/// What somebody would do to the rules of a vhost.
struct RuleChange {
  RetryRuleSet put;
  std::string removed;
};

/// The rules that win for a queue in each of the three kinds, and the rule of `protect` that fills
/// their gaps. Each may be null.
struct ChosenRules {
  SharedRetryRule retries, flow, letters, protection;
};
/// Chooses as if the change had been made.
ChosenRules choose_rules(const Vhost& vhost, const RuledQueue& queue,
                         const RuleChange* change = nullptr);

/// Gives these rules to the entry. Returns false if it had them already.
bool give_rules(ChosenRules rules, QueueEntry& entry);
/// Makes the new entry `trial` a copy of `entry` with other rules, to see what they would do.
void try_rules(const QueueEntry& entry, const ChosenRules& rules, QueueEntry& trial);

}  // namespace tarry
