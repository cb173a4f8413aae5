// The option --dead-letter-queue of retry_rule_set. It keeps a durable queue, a fanout exchange in
// front of it, and a policy with the rule's pattern. The names of the last two identify them.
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
  /// Sends the dead letters of the queues that the rule in `body` would cover to `queue`, or only
  /// checks that in a dry run. If the pattern in `body` matches `queue`, it is changed so that it
  /// does not. Throws Failure before any change if a queue would still drop its messages.
  void apply(const std::string& queue, Json& body, bool dry_run) const;

 private:
  Json preview(Json body) const;
  void check_other_policies(const std::string& queue, const Json& covered, int64_t priority) const;

  Session& session_;
  const std::string vhost_, rule_, policy_;
};

/// Warns of each rule with a dead-letter queue that covers queues without a dead-letter exchange,
/// which happens when another policy takes them over.
void warn_of_defeated_setups(Session& session, const std::string& vhost);

}  // namespace ctl
