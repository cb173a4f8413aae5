#include "broker/auth/access.h"
#include "broker/management/link_manager.h"
#include "broker/management/managers.h"
#include "broker/moves/redrives.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
#include "broker/wording.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/broker/management/permissions.h"

namespace tarry {
namespace {

/// Keeps the first error in `error`.
Pattern compile_right(const char* right, const std::string& text, std::optional<PeerError>& error) {
  auto compiled = Pattern::compile_permission(text);
  if (compiled && compiled->is_large() && !definitions_may_grow()) {
    if (!error) error = no_memory_for("permission with a large pattern");
    return {};
  }
  if (compiled) return std::move(*compiled);
  if (!error) error = bad_request(std::string(right) + ": " + compiled.error());
  return {};
}

class PermissionManager final : public PermissionOperations {
 public:
  PermissionManager(Core& core, LinkManager& links) : core_(core), links_(links) {}

  bool may_access(const Login& login, std::string_view vhost) override {
    std::shared_lock lock(core_.registry.mutex);
    auto found = core_.registry.find_vhost(vhost);
    return found && found->is_open_to(login.user, login.token.get());
  }

  bool may_read(const Login& login, std::string_view vhost, std::string_view queue) override {
    std::shared_lock lock(core_.registry.mutex);
    auto found = core_.registry.find_vhost(vhost);
    return found && check_right(*found, &login, Right::read, "queue", queue);
  }

  Result<void, PeerError> may_write_to(const Login& login, std::string_view vhost,
                                       std::string_view exchange) override {
    std::shared_lock lock(core_.registry.mutex);
    auto found = core_.registry.find_vhost(vhost);
    if (!found) return no_vhost(vhost);
    return check_right(*found, &login, Right::write, "exchange", without_line_ends(exchange));
  }

  std::vector<PermissionInfo> list(const Scope& scope) override {
    return gather<PermissionInfo>(core_, [&](RegistryReader& reader, auto& out) {
      reader.each_vhost(scope, [&](const Vhost& vhost) {
        if (scope.user) return out.push_back(find_in(vhost.rights, *scope.user)->info);
        reader.each(vhost.rights, [&](const auto& named) { out.push_back(named.second.info); });
      });
    });
  }

  void put(PermissionInfo info, Answer<bool> answer) override {
    std::optional<PeerError> error;
    Rights rights{info, compile_right("configure", info.configure, error),
                  compile_right("write", info.write, error),
                  compile_right("read", info.read, error)};
    if (error) return answer(*error);
    RegistryChange change(core_, answer);
    auto vhost = core_.registry.find_vhost(info.vhost);
    if (!vhost) return change.refuse(bad_request(no_vhost(info.vhost).text));
    if (!core_.registry.users->contains(info.user))
      return change.refuse(bad_request("no user '" + info.user + "'"));
    change.put(definition::permission_key(info.vhost, info.user), definition::value_of(info));
    bool is_new = vhost->rights.insert_or_assign(info.user, std::move(rights)).second;
    rights_changed(*vhost, info.user, answer);
    change.commit(success(is_new));
  }

  void remove(std::string user, std::string vhost_name, Answer<void> answer) override {
    RegistryChange change(core_, answer);
    auto vhost = core_.registry.find_vhost(vhost_name);
    const std::string key = definition::permission_key(vhost_name, user);
    if (!vhost || vhost->rights.erase(user) == 0) {
      return change.refuse_as_deleted(
          key, "user '" + user + "' has no permissions in vhost '" + vhost_name + "'");
    }
    change.erase(key);
    rights_changed(*vhost, user, answer);
    change.commit();
  }

  std::vector<TopicPermissionInfo> list_topic(const Scope& scope) override {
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
      if (!scope.user || !scope.vhost.empty())
        return reader.each_vhost({scope.vhost}, add_of_vhost);
      // A user may have topic permissions in a vhost without having permissions there.
      reader.each_found([&] { return find_in(*core_.registry.vhosts_of_user, *scope.user); },
                        [&](const std::string& name) { reader.each_vhost({name}, add_of_vhost); });
    });
  }

  void put_topic(TopicPermissionInfo info, Answer<bool> answer) override {
    if (info.exchange.size() > kNameBytesMax)
      return answer(name_too_long("exchange name", info.exchange));
    std::optional<PeerError> error;
    const auto compile = [&](const char* right, const std::string& text) {
      const bool too_large = text.size() > Pattern::kBytesMax;  // Expanding it could take long.
      return compile_right(right, too_large ? text : topic_expression(text, info), error);
    };
    TopicRights rights{info, compile("write", info.write), compile("read", info.read)};
    if (error) return answer(*error);
    RegistryChange change(core_, answer);
    auto vhost = core_.registry.find_vhost(info.vhost);
    if (!vhost) return change.refuse(bad_request(no_vhost(info.vhost).text));
    if (!core_.registry.users->contains(info.user))
      return change.refuse(bad_request("no user '" + info.user + "'"));
    change.put(definition::topic_permission_key(info.vhost, info.user, info.exchange),
               definition::value_of(info));
    const bool is_new =
        vhost->topic_rights[info.user].insert_or_assign(info.exchange, std::move(rights)).second;
    rights_changed(*vhost, info.user, answer);
    change.commit(success(is_new));
  }

  void remove_topic(std::string user, std::string vhost_name, std::string exchange,
                    Answer<void> answer) override {
    RegistryChange change(core_, answer);
    auto vhost = core_.registry.find_vhost(vhost_name);
    size_t erased = 0;
    if (vhost && vhost->topic_rights.contains(user)) {
      auto& exchanges = vhost->topic_rights[user];
      erased = std::erase_if(exchanges, [&](const auto& entry) {
        if (!exchange.empty() && entry.first != exchange) return false;
        change.erase(definition::topic_permission_key(vhost_name, user, entry.first));
        return true;
      });
      if (exchanges.empty()) vhost->topic_rights.erase(user);
    }
    if (erased == 0)
      return change.refuse(PeerError::not_found(
          "user '" + user + "' has no such topic permissions in vhost '" + vhost_name + "'"));
    rights_changed(*vhost, user, answer);
    change.commit();
  }

 private:
  /// It makes `answer` wait until the user's connections have followed the change.
  template <class T>
  void rights_changed(Vhost& vhost, const std::string& user, Answer<T>& answer) {
    core_.registry.rights_changed(vhost, user);
    links_.rights_changed();
    core_.redrives->follow_rights(user);
    if (core_.connections.follow_rights(user, vhost.name))
      answer = once_in_force(core_, std::move(answer));
  }

  Core& core_;
  LinkManager& links_;
};

}  // namespace

std::shared_ptr<PermissionOperations> make_permission_manager(Core& core, LinkManager& links) {
  return std::make_shared<PermissionManager>(core, links);
}

}  // namespace tarry
