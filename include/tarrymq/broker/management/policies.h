#pragma once

#include "tarrymq/broker/management.h"

namespace tarry {

class PolicyOperations {
 public:
  virtual ~PolicyOperations() = default;
  virtual std::vector<PolicyInfo> list(const Scope& scope, bool operator_policies) = 0;
  virtual std::optional<PolicyInfo> find(std::string_view vhost, std::string_view name,
                                         bool operator_policy) = 0;
  /// 400: bad pattern, unknown or bad key; delayed-retry-* keys with a reason that points at the
  /// retry override (retry-spec 7). 404: no such vhost.
  virtual void put(PolicyInfo policy, bool operator_policy, Answer<bool> answer) = 0;
  virtual void remove(std::string vhost, std::string name, bool operator_policy,
                      Answer<void> answer) = 0;
};

}  // namespace tarry
