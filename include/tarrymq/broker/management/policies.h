#pragma once

#include "tarrymq/broker/management.h"
#include "tarrymq/broker/management/preview.h"

namespace tarry {

class PolicyOperations {
 public:
  virtual ~PolicyOperations() = default;
  virtual std::vector<PolicyInfo> list(const Scope& scope, bool operator_policies) = 0;
  virtual std::optional<PolicyInfo> find(std::string_view vhost, std::string_view name,
                                         bool operator_policy) = 0;
  /// These two say what put() and remove() would do. They visit the queues, so a shard should not
  /// call them. The first fails like put(), and if the user may not name the dead-letter queue.
  /// Unless `in_full`, they leave out the empty queues that have no retry keys and no rule.
  virtual Result<SettingsPreview, PeerError> preview(const Login& login, PolicyInfo policy,
                                                     bool operator_policy, bool in_full) = 0;
  virtual SettingsPreview preview_removal(const std::string& vhost, const std::string& name,
                                          bool operator_policy, bool in_full) = 0;
  /// Declares the policy's dead-letter queue if it is missing. 400: bad pattern, unknown or bad key
  /// (retry-spec 7). 404: no such vhost.
  virtual void put(PolicyInfo policy, bool operator_policy, Answer<bool> answer) = 0;
  virtual void remove(std::string vhost, std::string name, bool operator_policy,
                      Answer<void> answer) = 0;
};

}  // namespace tarry
