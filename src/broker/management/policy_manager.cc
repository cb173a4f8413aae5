// Users, permissions, policies and parameters as the management interface lists them.
#include "broker/management/management_face.h"
#include "broker/registry/registry_reader.h"

namespace tarry {

std::vector<UserInfo> ManagementFace::users() {
  return gather<UserInfo>(core_, [&](RegistryReader& reader, std::vector<UserInfo>& out) {
    reader.each(core_.registry.users, [&](const auto& named) { out.push_back(named.second); });
  });
}

std::optional<UserInfo> ManagementFace::user(std::string_view name) {
  const std::shared_lock lock(core_.registry.mutex);
  const UserInfo* found = find_in(core_.registry.users, name);
  return found != nullptr ? std::optional(*found) : std::nullopt;
}

std::vector<PermissionInfo> ManagementFace::permissions(const Scope& scope) {
  return gather<PermissionInfo>(core_, [&](RegistryReader& reader, auto& out) {
    reader.each_vhost(scope, [&](const Vhost& vhost) {
      if (scope.user) return out.push_back(find_in(vhost.rights, *scope.user)->info);
      reader.each(vhost.rights, [&](const auto& named) { out.push_back(named.second.info); });
    });
  });
}

std::vector<TopicPermissionInfo> ManagementFace::topic_permissions(const Scope& scope) {
  using Infos = std::vector<TopicPermissionInfo>;
  return gather<TopicPermissionInfo>(core_, [&](RegistryReader& reader, Infos& out) {
    const auto add_of_user = [&](const Vhost& vhost, const std::string& user) {
      reader.each_found([&] { return find_in(vhost.topic_rights, user); },
                        [&](const auto& named) { out.push_back(named.second.info); });
    };
    const auto add_of_vhost = [&](const Vhost& vhost) {
      if (scope.user) return add_of_user(vhost, *scope.user);
      reader.each(vhost.topic_rights,
                  [&](const auto& named) { add_of_user(vhost, std::string(named.first)); });
    };
    if (!scope.user || !scope.vhost.empty()) return reader.each_vhost({scope.vhost}, add_of_vhost);
    // A user may have topic permissions in a vhost without having permissions there.
    reader.each_found([&] { return find_in(core_.registry.vhosts_of_user, *scope.user); },
                      [&](const std::string& name) { reader.each_vhost({name}, add_of_vhost); });
  });
}

std::vector<PolicyInfo> ManagementFace::policies(const Scope& scope, bool operator_policies) {
  return gather<PolicyInfo>(core_, [&](RegistryReader& reader, std::vector<PolicyInfo>& out) {
    reader.each_vhost(scope, [&](const Vhost& vhost) {
      reader.each(operator_policies ? vhost.operator_policies : vhost.policies,
                  [&](const auto& named) { out.push_back(named.second->info); });
    });
  });
}

std::optional<PolicyInfo> ManagementFace::policy(std::string_view vhost, std::string_view name,
                                                 bool operator_policy) {
  const std::shared_lock lock(core_.registry.mutex);
  const auto found = core_.registry.find_vhost(vhost);
  if (!found) return std::nullopt;
  const auto rule = (operator_policy ? found->operator_policies : found->policies).find(name);
  return rule ? std::optional(rule->info) : std::nullopt;
}

std::vector<ParameterInfo> ManagementFace::parameters() {
  const Registry& registry = core_.registry;
  return gather<ParameterInfo>(core_, [&](RegistryReader& reader, std::vector<ParameterInfo>& out) {
    reader.each(registry.parameters, [&](const auto& keyed) {
      if (!registry.leaving_vhosts.contains(keyed.second.vhost)) out.push_back(keyed.second);
    });
  });
}

std::optional<ParameterInfo> ManagementFace::parameter(const std::string& component,
                                                       const std::string& vhost,
                                                       const std::string& name) {
  const Registry& registry = core_.registry;
  const std::shared_lock lock(registry.mutex);
  const ParameterInfo* found = find_in(registry.parameters, ParameterKey{component, vhost, name});
  if (found == nullptr || registry.leaving_vhosts.contains(vhost)) return std::nullopt;
  return *found;
}

}  // namespace tarry
