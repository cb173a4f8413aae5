#pragma once

// Chooses the policies and the retry rules of a queue (retry-spec 43, flow-spec 4). These functions
// need the registry's lock, and a shared one is enough.

#include <string>

#include "broker/registry/registry.h"

namespace tarry {

/// What somebody would do to the policies and rules of a vhost.
struct RuleChange {
  template <class Rule>
  struct Edit {
    RuleSet<Rule> put;
    std::string removed;
  };
  Edit<RetryRule> rules;
  Edit<Policy> policies, operator_policies;
};

/// Chooses as if the change had been made. It does not look at `inputs.rules`.
ChosenRules choose_rules(const Vhost& vhost, const QueueIdentity& identity,
                         const QueueInputs& inputs, const RuleChange* change = nullptr);
/// Chooses only among the retry rules.
ChosenRules choose_retry_rules(const Vhost& vhost, const RuledQueue& queue,
                               const RuleChange* change = nullptr);
/// Returns the inputs that the queue would have after the change.
QueueInputs inputs_after(const Vhost& vhost, const QueueEntry& entry, const RuleChange& change);

}  // namespace tarry
