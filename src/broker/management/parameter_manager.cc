#include "broker/management/link_manager.h"
#include "broker/management/link_parameters.h"
#include "broker/management/managers.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
#include "broker/wording.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/runtime/fair_share.h"
#include "tarrymq/runtime/random.h"

namespace tarry {
namespace {

class ParameterManager final : public ParameterOperations {
 public:
  ParameterManager(Core& core, LinkManager& links) : core_(core), links_(links) {}

  std::vector<ParameterInfo> list() override {
    const Registry& registry = core_.registry;
    return gather<ParameterInfo>(core_, [&](RegistryReader& reader, auto& out) {
      reader.each(*registry.parameters, [&](const auto& keyed) {
        if (!registry.leaving_vhosts->contains(keyed.second.vhost)) out.push_back(keyed.second);
      });
    });
  }

  std::optional<ParameterInfo> find(const std::string& component, const std::string& vhost,
                                    const std::string& name) override {
    const Registry& registry = core_.registry;
    const std::shared_lock lock(registry.mutex);
    const ParameterInfo* found =
        find_in(*registry.parameters, ParameterKey{component, vhost, name});
    if (found == nullptr || registry.leaving_vhosts->contains(vhost)) return std::nullopt;
    return *found;
  }

  void put(ParameterInfo parameter, Answer<bool> answer) override {
    if (parameter.name.empty()) return answer(bad_request("the parameter name must not be empty"));
    if (parameter.link) {
      resolve_link_times(parameter);
      if (auto checked = check_link_parameter(core_, parameter); !checked)
        return answer(checked.error());
    }
    RegistryChange change(core_, answer);
    if (!parameter.component.empty() && !core_.registry.find_vhost(parameter.vhost))
      return change.refuse(no_vhost(parameter.vhost));
    ParameterKey key{parameter.component, parameter.vhost, parameter.name};
    if (parameter.link) {
      const ParameterInfo* old = find_in(*core_.registry.parameters, key);
      // load_definitions imports at every start, which must not reset a count or a lifetime.
      const std::string& owner = parameter.link->owner;
      if (old && old->link && old->value_json == parameter.value_json &&
          (owner.empty() || (parameter.link->imported && owner == old->link->owner)))
        return change.commit(success(false));
      if (auto begun = begin_link(parameter.vhost, *parameter.link, old); !begun)
        return change.refuse(begun.error());
      if (old) inherit_place(core_, parameter, *old);
    } else if (!parameter.component.empty() && !core_.registry.parameters->contains(key) &&
               !has_room(parameter.vhost)) {
      return change.refuse(no_room());
    }
    change.put(definition::parameter_key(parameter.component, parameter.vhost, parameter.name),
               definition::value_of(parameter));
    const bool is_new = core_.registry.parameters.changed()
                            .insert_or_assign(std::move(key), std::move(parameter))
                            .second;
    change.commit(success(is_new));
  }

  Result<void, PeerError> check(ParameterInfo parameter) override {
    if (!parameter.link) return {};
    resolve_link_times(parameter);
    return check_link_parameter(core_, parameter);
  }

  void remove(std::string component, std::string vhost, std::string name,
              Answer<void> answer) override {
    RegistryChange change(core_, answer);
    const std::string key = definition::parameter_key(component, vhost, name);
    if (core_.registry.parameters.changed().erase(ParameterKey{component, vhost, name}) == 0)
      return change.refuse_as_deleted(key, "no parameter '" + name + "'");
    if (defines_link(component)) {
      ++link_change_count;
      links_.wake();
    }
    change.erase(key);
    change.commit();
  }

 private:
  bool has_room(const std::string& vhost) const {
    const size_t count = core_.registry.parameters->size(), room = core_.options.links_max;
    if (count < room) return true;
    std::map<std::string_view, size_t> held;
    for (const auto& [key, one] : *core_.registry.parameters) {
      if (!one.vhost.empty()) ++held[one.vhost];
    }
    const size_t own = held[vhost];
    return own < assured_share(room, count, held.size());
  }

  PeerError no_room() const {
    return bad_request("there are " + std::to_string(core_.options.links_max) +
                       " parameters, which is the most that memory_limit_bytes allows");
  }

  /// Completes the record of a link that is being put. The registry's lock is held.
  Result<void, PeerError> begin_link(const std::string& vhost, LinkRecord& record,
                                     const ParameterInfo* old) {
    if (!old && !has_room(vhost)) return no_room();
    record.id = old && old->link ? old->link->id : random_name(8);
    // Programs and tools repeat their declarations, which must not end a pause.
    if (old && old->link) {
      record.held = old->link->held;
      record.paused = old->link->paused;
    }
    record.revision = ++link_change_count;
    links_.wake();
    return {};
  }

  Core& core_;
  LinkManager& links_;
};

}  // namespace

std::shared_ptr<ParameterOperations> make_parameter_manager(Core& core, LinkManager& links) {
  return std::make_shared<ParameterManager>(core, links);
}

}  // namespace tarry
