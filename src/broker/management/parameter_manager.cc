#include "broker/management/managers.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
#include "broker/success.h"
#include "broker/wording.h"
#include "tarrymq/broker/management/parameters.h"

namespace tarry {
namespace {

class ParameterManager final : public ParameterOperations {
 public:
  explicit ParameterManager(Core& core) : core_(core) {}

  std::vector<ParameterInfo> list() override {
    const Registry& registry = core_.registry;
    return gather<ParameterInfo>(core_, [&](RegistryReader& reader, auto& out) {
      reader.each(registry.parameters, [&](const auto& keyed) {
        if (!registry.leaving_vhosts.contains(keyed.second.vhost)) out.push_back(keyed.second);
      });
    });
  }

  std::optional<ParameterInfo> find(const std::string& component, const std::string& vhost,
                                    const std::string& name) override {
    const Registry& registry = core_.registry;
    const std::shared_lock lock(registry.mutex);
    const ParameterInfo* found = find_in(registry.parameters, ParameterKey{component, vhost, name});
    if (found == nullptr || registry.leaving_vhosts.contains(vhost)) return std::nullopt;
    return *found;
  }

  void put(ParameterInfo parameter, Answer<bool> answer) override {
    if (parameter.name.empty()) return answer(bad_request("the parameter name must not be empty"));
    RegistryChange change(core_, answer);
    if (!parameter.component.empty() && !core_.registry.find_vhost(parameter.vhost))
      return change.refuse(no_vhost(parameter.vhost));
    change.put(definition::parameter_key(parameter.component, parameter.vhost, parameter.name),
               definition::parameter_value(parameter));
    ParameterKey key{parameter.component, parameter.vhost, parameter.name};
    const bool is_new =
        core_.registry.parameters.insert_or_assign(std::move(key), std::move(parameter)).second;
    change.commit(success(is_new));
  }

  void remove(std::string component, std::string vhost, std::string name,
              Answer<void> answer) override {
    RegistryChange change(core_, answer);
    const std::string key = definition::parameter_key(component, vhost, name);
    if (core_.registry.parameters.erase(ParameterKey{component, vhost, name}) == 0)
      return change.refuse_as_deleted(key, "no parameter '" + name + "'");
    change.erase(key);
    change.commit();
  }

 private:
  Core& core_;
};

}  // namespace

std::shared_ptr<ParameterOperations> make_parameter_manager(Core& core) {
  return std::make_shared<ParameterManager>(core);
}

}  // namespace tarry
