#include "broker/management/dead_letter_queues.h"
#include "broker/management/managers.h"
#include "broker/management/preview.h"
#include "broker/policy/rule_changes.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/broker/management/policies.h"
#include "tarrymq/links/definition.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

class PolicyManager final : public PolicyOperations {
 public:
  explicit PolicyManager(Core& core) : core_(core) {}

  std::vector<PolicyInfo> list(const Scope& scope, bool operator_policies) override {
    return gather<PolicyInfo>(core_, [&](RegistryReader& reader, std::vector<PolicyInfo>& out) {
      reader.each_vhost(scope, [&](const Vhost& vhost) {
        reader.each(operator_policies ? vhost.operator_policies : vhost.policies,
                    [&](const auto& named) { out.push_back(named.second->info); });
      });
    });
  }

  std::optional<PolicyInfo> find(std::string_view vhost, std::string_view name,
                                 bool operator_policy) override {
    const std::shared_lock lock(core_.registry.mutex);
    const auto found = core_.registry.find_vhost(vhost);
    if (!found) return std::nullopt;
    const auto rule = (operator_policy ? found->operator_policies : found->policies).find(name);
    return rule ? std::optional(rule->info) : std::nullopt;
  }

  Result<SettingsPreview, PeerError> preview(const Login& login, PolicyInfo info,
                                             bool operator_policy, bool in_full) override {
    const auto policy = prepare_policy(core_, std::move(info), operator_policy);
    if (!policy) return policy.error();
    RuleChange change;
    (operator_policy ? change.operator_policies : change.policies).put.put(*policy);
    if (const SharedRetryRule& rule = (*policy)->rule) {
      if (auto valid = check_rule_target(core_, login, *rule, change); !valid) return valid.error();
    }
    return preview_of(core_, (*policy)->info.vhost, change, in_full);
  }

  SettingsPreview preview_removal(const std::string& vhost, const std::string& name,
                                  bool operator_policy, bool in_full) override {
    RuleChange change;
    (operator_policy ? change.operator_policies : change.policies).removed = name;
    return preview_of(core_, vhost, change, in_full);
  }

  void put(PolicyInfo info, bool operator_policy, Answer<bool> answer) override {
    const auto policy = prepare_policy(core_, std::move(info), operator_policy);
    if (!policy) return answer(policy.error());
    warn_of_missing_upstream((*policy)->info);
    NewRules rules;
    (operator_policy ? rules.operator_policies : rules.policies).push_back(*policy);
    Login broker;
    broker.unrestricted = true;  // preview() has checked the user.
    put_with_target(core_, broker, (*policy)->info.vhost, (*policy)->rule.get(), std::move(rules),
                    std::move(answer));
  }

  void remove(std::string vhost, std::string name, bool operator_policy,
              Answer<void> answer) override {
    delete_policy_rule(core_, vhost, name, operator_policy, std::move(answer));
  }

 private:
  /// It may come later, so the policy is accepted.
  void warn_of_missing_upstream(const PolicyInfo& policy) {
    const std::shared_lock lock(core_.registry.mutex);
    for (const auto& [key, value] : policy.definition.entries) {
      if (!defines_link(key) || (key == kUpstreamSet && *value.text() == "all") ||
          core_.registry.parameters->contains({key, policy.vhost, *value.text()}))
        continue;
      log_for("links")->warn("{} federates nothing until there is a {} '{}'",
                             named("policy", policy.name, policy.vhost), key, *value.text());
    }
  }

  Core& core_;
};

}  // namespace

std::shared_ptr<PolicyOperations> make_policy_manager(Core& core) {
  return std::make_shared<PolicyManager>(core);
}

}  // namespace tarry
