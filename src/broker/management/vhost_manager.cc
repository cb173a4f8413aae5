#include <utility>
#include <vector>

#include "broker/management/managers.h"
#include "broker/moves/desk.h"
#include "broker/moves/trashes.h"
#include "broker/moves/wipe.h"
#include "broker/registry/in_force.h"
#include "broker/registry/registry_reader.h"
#include "broker/registry/removal.h"
#include "broker/registry/schedules.h"
#include "broker/stored/definition_codec.h"
#include "broker/wording.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/storage/wipe.h"

namespace tarry {
namespace {

std::vector<VhostInfo> list_vhosts(const Core& core, const Scope& scope, bool with_totals) {
  return gather<VhostInfo>(core, [&](RegistryReader& reader, std::vector<VhostInfo>& out) {
    reader.each_vhost(scope, [&](const Vhost& vhost) {
      VhostInfo info = vhost.about;
      info.name = vhost.name;
      info.totals = {};
      info.queues = vhost.listed_queue_count();
      if (with_totals) reader.add_totals(vhost, info.totals);
      out.push_back(std::move(info));
    });
  });
}

/// Deletes a vhost, on the first shard. Erasing the vhost's own definition decides the deletion,
/// and its content follows in slices. After a crash in between, the start removes the rest
/// (recovery.cc).
class VhostDeletion {
 public:
  /// Hides the vhost. The caller holds the lock until the first slice.
  VhostDeletion(Core& core, const std::shared_ptr<Vhost>& vhost, Answer<void> answer)
      : core_(core), vhost_(vhost), removal_(core, vhost), answer_(std::move(answer)) {
    Registry& registry = core.registry;
    vhost->deleted = true;
    ++vhost->version;
    registry.vhosts.changed().erase(vhost->name);
    registry.leaving_vhosts.changed()[vhost->name] = vhost;
    registry.reserved_vhost_names.changed().reserve(vhost->name);
    erase(definition::vhost_key(vhost->name));
  }

  /// Returns true if nothing is left. It unlocks `lock`.
  bool run_slice(Slice& slice, Removal::Lock& lock) {
    bool emptied = false;
    while (!emptied && removal_.proceed(slice) && slice.has_room()) {
      emptied = !remove_one();
      slice.spend(Slice::kStepsOfQueue);
    }
    // An earlier removal that is still running must not erase definitions of a new vhost.
    const bool done =
        emptied && vhost_->reserved_queue_names.empty() && vhost_->reserved_exchange_names.empty();
    if (done) {
      Registry& registry = core_.registry;
      registry.past.changed().add(vhost_->past);
      registry.leaving_vhosts.changed().erase(vhost_->name);
      registry.reserved_vhost_names.changed().release(vhost_->name);
    }
    removal_.commit(lock);
    ShardDesk& desk = *core_.desks[0];
    for (const auto& handle : std::exchange(removed_queues_, {})) {
      const auto ended = [handle, held = hold_wipe(core_.store, handle->id)](const QueueReply&) {};
      handle->remove(false, false, desk.me(), desk.expect(ended), true);
    }
    if (done) wipe_erased(core_, [answer = std::move(answer_)] { answer({}); });
    return done;
  }

 private:
  void erase(std::string key) { removal_.batch().erases.push_back(std::move(key)); }

  /// Returns false if the vhost is empty.
  bool remove_one() {
    Vhost& vhost = *vhost_;
    if (const size_t queues = vhost.queue_index.size(); queues > 0) {
      QueueEntry& entry = *vhost.queue_index.at(queues - 1).entry;
      removed_queues_.push_back(entry.handle);
      removal_.remove_queue(entry);
    } else if (!vhost.exchanges_by_name.empty()) {
      removal_.remove_exchange(vhost.exchanges_by_name.begin()->first);
    } else if (!vhost.policies.empty()) {
      erase(definition::policy_key(vhost.name, take_first(vhost.policies), false));
    } else if (!vhost.operator_policies.empty()) {
      erase(definition::policy_key(vhost.name, take_first(vhost.operator_policies), true));
    } else if (!vhost.retry_rules.empty()) {
      erase(definition::retry_rule_key(vhost.name, take_first(vhost.retry_rules)));
    } else if (!vhost.schedules.empty()) {
      erase_schedule(vhost, vhost.schedules.begin()->first, removal_.batch());
    } else {
      return core_.trashes->erase_one(vhost.name, removal_.batch()) || remove_a_permission() ||
             remove_a_parameter();
    }
    return true;
  }

  template <class Rule>
  static std::string take_first(RuleSet<Rule>& rules) {
    return rules.erase(rules.begin()->first)->info.name;
  }

  bool remove_a_permission() {
    Vhost& vhost = *vhost_;
    std::string user;
    if (!vhost.topic_rights.empty()) {
      const auto first = vhost.topic_rights.begin();
      auto& exchanges = first->second;
      user = first->first;
      erase(definition::topic_permission_key(vhost.name, user, exchanges.begin()->first));
      exchanges.erase(exchanges.begin());
      if (exchanges.empty()) vhost.topic_rights.erase(first);
    } else if (!vhost.rights.empty()) {
      user = vhost.rights.begin()->first;
      erase(definition::permission_key(vhost.name, user));
      vhost.rights.erase(vhost.rights.begin());
    } else {
      return false;
    }
    core_.registry.rights_changed(vhost, user);
    return true;
  }

  /// The parameters are ordered by component first. Global parameters have none.
  bool remove_a_parameter() {
    auto& parameters = core_.registry.parameters.changed();
    const auto next = parameters.lower_bound({component_, vhost_->name, ""});
    if (next == parameters.end()) return false;
    const auto& [component, vhost, name] = next->first;
    if (component != component_) {
      component_ = component;
    } else if (vhost != vhost_->name) {
      component_.push_back('\0');  // This is the lowest text above it.
    } else {
      erase(definition::parameter_key(component, vhost, name));
      parameters.erase(next);
      ++link_change_count;
    }
    return true;
  }

  Core& core_;
  const std::shared_ptr<Vhost> vhost_;
  Removal removal_;
  Answer<void> answer_;
  std::vector<std::shared_ptr<QueueHandle>> removed_queues_;
  std::string component_;  // The parameters of all components below this one are gone.
};

class VhostManager final : public VhostOperations {
 public:
  explicit VhostManager(Core& core) : core_(core) {}

  std::vector<VhostInfo> list(const Scope& scope) override {
    return list_vhosts(core_, scope, true);
  }

  std::vector<VhostInfo> list_without_totals(const Scope& scope) override {
    return list_vhosts(core_, scope, false);
  }

  uint64_t messages_in_trash(const std::string& vhost) override {
    return core_.trashes->messages_in(vhost);
  }

  void put(VhostInfo info, Answer<bool> answer) override {
    const std::string name = info.name;
    if (name.empty() || name.size() > 255)
      return answer(bad_request("a vhost name must be 1 to 255 bytes long"));
    if (!info.default_queue_type.empty() && !declarable_queue_type(info.default_queue_type)) {
      return answer(bad_request("default_queue_type: expected classic, quorum or stream, got '" +
                                info.default_queue_type + "'"));
    }
    if (info.default_queue_type.empty()) info.default_queue_type = core_.options.default_queue_type;
    RegistryChange change(core_, answer);
    if (core_.registry.reserved_vhost_names->contains(name)) {
      return core_.registry.reserved_vhost_names.changed().wait_for(name, [this, info, answer] {
        core_.shards[0]->post([this, info, answer] { put(info, answer); });
      });
    }
    auto vhost = core_.registry.find_vhost(name);
    bool is_new = !vhost;
    if (is_new && !definitions_may_grow())
      return change.refuse(no_memory_for("vhost '" + name + "'"));
    if (is_new) vhost = core_.registry.add_vhost(name);
    info.limits = vhost->about.limits;
    vhost->about = std::move(info);
    change.put(definition::vhost_key(name), definition::value_of(vhost->about));
    change.commit(success(is_new));
  }

  void remove(std::string name, Answer<void> answer) override {
    core_.shards[0]->post([this, name, answer = once_in_force(core_, std::move(answer))] {
      Removal::Lock lock(core_.registry.mutex);
      const auto vhost = core_.registry.find_vhost(name);
      if (!vhost) {
        lock.unlock();
        return answer_already_deleted(core_, definition::vhost_key(name), answer, no_vhost(name));
      }
      if (vhost->about.protected_from_deletion) {
        lock.unlock();
        return answer(PeerError::soft(412, "vhost '" + name + "' is protected from deletion"));
      }
      const auto deletion = std::make_shared<VhostDeletion>(core_, vhost, answer);
      core_.connections.close_of_vhost(name, 320, "vhost '" + name + "' is deleted");
      if (deletion->run_slice(core_.sliced.slice_of_turn(), lock)) return;
      core_.sliced.add([this, deletion](Slice& slice) {
        Removal::Lock again(core_.registry.mutex);
        return deletion->run_slice(slice, again);
      });
    });
  }

  void put_limit(std::string name, std::string limit, std::optional<int64_t> value,
                 Answer<void> answer) override {
    if (limit != "max-connections" && limit != "max-queues") {
      return answer(unknown_limit(limit, "max-connections or max-queues"));
    }
    RegistryChange change(core_, answer);
    auto vhost = core_.registry.find_vhost(name);
    if (!vhost) return change.refuse(no_vhost(name));
    set_limit(vhost->about.limits, limit, value);
    change.put(definition::vhost_key(name), definition::value_of(vhost->about));
    change.commit();
  }

 private:
  Core& core_;
};

}  // namespace

std::shared_ptr<VhostOperations> make_vhost_manager(Core& core) {
  return std::make_shared<VhostManager>(core);
}

}  // namespace tarry
