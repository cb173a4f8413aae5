// The dead-letter queue of a retry rule in the form of a policy (runtime/rule_policy.h). Earlier
// releases made these, and a broker that cannot store the rule's key yet still needs them.
#pragma once

#include <string>

#include "ctl/command.h"

namespace ctl {

class DeadLetterSetup {
 public:
  DeadLetterSetup(Session& session, std::string vhost, std::string rule);

  const std::string& policy() const { return policy_; }
  /// Returns the dead-letter queue that the rule was given, or "".
  std::string present_queue() const;
  /// Returns true if the broker cannot store the dead_letter_queue in `body`, or if the present
  /// policy leads to that queue through an exchange to which somebody has bound more.
  bool is_needed(const Json& body) const;
  /// Sends the dead letters of the queues that the rule in `body` would cover to `queue`, or only
  /// checks that in a dry run. If the pattern in `body` matches `queue`, it is changed so that it
  /// does not.
  void apply(const std::string& queue, Json& body, bool dry_run) const;

 private:
  Json preview(Json body) const;

  Session& session_;
  const std::string vhost_, rule_, policy_;
};

}  // namespace ctl
