#pragma once

#include <memory>
#include <string>
#include <vector>

#include "broker/core.h"
#include "tarrymq/broker/management/retry_rules.h"

namespace tarry {

/// RetryRuleOperations on the registry.
class RetryRuleFace final : public RetryRuleOperations {
 public:
  explicit RetryRuleFace(Core& core) : core_(core) {}

  std::vector<RetryRuleState> list(const std::string& vhost) override;
  std::optional<RetryRuleState> find(const std::string& vhost, const std::string& name) override;
  Result<RetryRulePreview, PeerError> preview(RetryRuleInfo info) override;
  void put(RetryRuleInfo info, Answer<bool> answer) override;
  void remove(std::string vhost, std::string name, Answer<void> answer) override;

 private:
  Result<SharedRetryRule, PeerError> check(RetryRuleInfo info) const;

  Core& core_;
};

}  // namespace tarry
