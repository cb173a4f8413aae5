#include "broker/auth/access.h"
#include "broker/auth/passwords.h"
#include "broker/management/link_manager.h"
#include "broker/management/link_rights.h"
#include "broker/management/managers.h"
#include "broker/moves/desk.h"
#include "broker/moves/redrives.h"
#include "broker/registry/in_force.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
#include "broker/wording.h"
#include "tarrymq/broker/management/users.h"

namespace tarry {
namespace {

/// The first part is RabbitMQ's text.
PeerError protected_user(const std::string& name) {
  return bad_request("Protected users cannot be modified via the HTTP API: user '" + name +
                     "' has the tag protected, so only load_definitions can change it");
}

bool can_administer(const UserInfo& user) {
  return user.has_tag("administrator") && !user.password_hash.empty();
}

/// Decides whether these users may cease to be administrators. A change holds the registry's lock
/// from here until it is made, so two at once cannot each count on the other's user.
Result<void, PeerError> check_administrator_stays(const Core& core,
                                                  const std::set<std::string>& leaving) {
  const auto& users = *core.registry.users;
  const auto lost = std::ranges::find_if(leaving, [&](const std::string& name) {
    const UserInfo* user = find_in(users, name);
    return user != nullptr && can_administer(*user);
  });
  const auto stays = [&](const auto& named) {
    return can_administer(named.second) && !leaving.contains(named.first);
  };
  if (lost == leaving.end() || !takes_local_users(core) || std::ranges::any_of(users, stays))
    return {};
  return PeerError::soft(409, "without user '" + *lost +
                                  "', no local administrator could log in; first give another "
                                  "user a password and the tag administrator");
}

/// `next` is null for a deletion.
Result<void, PeerError> check_user_change(const Core& core, const UserInfo& user,
                                          const UserInfo* next, UserTerms terms) {
  if (user.has_tag(kProtectedTag)) return protected_user(user.name);
  if (terms.by_token || (next != nullptr && can_administer(*next))) return {};
  return check_administrator_stays(core, {user.name});
}

Result<void, PeerError> set_password(UserInfo& info, const std::optional<std::string>& password) {
  if (!password) {
    if (password_hash_valid(info.password_hash, info.hashing_algorithm)) return {};
    return bad_request("password_hash is not a valid salted hash for " + info.hashing_algorithm +
                       "; the supported algorithms are " + kKnownAlgorithms);
  }
  if (is_slow_algorithm(info.hashing_algorithm) || is_weak_algorithm(info.hashing_algorithm))
    info.hashing_algorithm = UserInfo{}.hashing_algorithm;
  info.password_hash = hash_password(*password, info.hashing_algorithm);
  if (!info.password_hash.empty()) return {};
  return bad_request("hashing_algorithm '" + info.hashing_algorithm +
                     "' is not supported; the supported algorithms are " + kKnownAlgorithms);
}

class UserManager final : public UserOperations {
 public:
  UserManager(Core& core, LinkManager& links) : core_(core), links_(links) {}

  void log_in(std::string user, std::string password, LoginOrigin from,
              std::function<void(std::optional<UserInfo>)> answer) override {
    Access::check_login(
        core_, "http", user, password, from,
        [this, answer = std::move(answer)](std::optional<UserInfo> found, uint32_t wait_ms) {
          if (found) return answer(std::move(found));
          core_.shards[0]->post([core = &core_, wait_ms, answer] {
            core->desks[0]->run_later(wait_ms, [answer] { answer(std::nullopt); });
          });
        });
  }

  std::vector<LoginAttempts> login_attempts(bool by_source) override {
    return by_source ? core_.login_book.by_source() : core_.login_book.by_protocol();
  }

  void forget_login_attempts() override { core_.login_book.forget(); }

  std::vector<UserInfo> list() override {
    return gather<UserInfo>(core_, [&](RegistryReader& reader, std::vector<UserInfo>& out) {
      reader.each(*core_.registry.users, [&](const auto& named) { out.push_back(named.second); });
    });
  }

  std::optional<UserInfo> find(std::string_view name) override {
    const std::shared_lock lock(core_.registry.mutex);
    const UserInfo* found = find_in(*core_.registry.users, name);
    return found != nullptr ? std::optional(*found) : std::nullopt;
  }

  void put(UserInfo info, std::optional<std::string> password, Answer<bool> answer,
           UserTerms terms) override {
    store_user(core_, std::move(info), password, terms, false, answer);
    if (!terms.dry_run) links_.rights_changed();
  }

  Result<void, PeerError> may_lose(const std::set<std::string>& names) override {
    const std::shared_lock lock(core_.registry.mutex);
    return check_administrator_stays(core_, names);
  }

  void remove(std::string name, Answer<void> answer, UserTerms terms) override {
    std::unique_lock lock(core_.registry.mutex);
    const auto user = core_.registry.users.changed().find(name);
    if (user == core_.registry.users->end()) {
      lock.unlock();
      return answer_already_deleted(core_, definition::user_key(name), answer,
                                    PeerError::not_found("no user '" + name + "'"));
    }
    if (const auto allowed = check_user_change(core_, user->second, nullptr, terms);
        !allowed || terms.dry_run) {
      lock.unlock();
      return answer(allowed);
    }
    user->second.password_hash.clear();
    core_.open_logins.note(core_, user->second);
    core_.registry.users.changed().erase(user);
    DefinitionBatch batch;
    batch.erases.push_back(definition::user_key(name));
    disown_links(core_.registry, name, batch);
    links_.rights_changed();
    // Freeing compiled patterns is slow, so that happens after the lock is released.
    std::vector<Rights> old_rights;
    std::vector<TopicRights> old_topic_rights;
    const auto vhosts = core_.registry.vhosts_of_user.changed().extract(name);
    for (const std::string& vhost_name : vhosts ? vhosts.mapped() : std::set<std::string>()) {
      Vhost& vhost = *core_.registry.find_present_or_leaving_vhost(vhost_name);
      ++vhost.version;
      if (auto rights = vhost.rights.extract(name)) {
        batch.erases.push_back(definition::permission_key(vhost_name, name));
        old_rights.push_back(std::move(rights.mapped()));
      }
      auto topics = vhost.topic_rights.extract(name);
      if (!topics) continue;
      for (auto& [exchange, rights] : topics.mapped()) {
        batch.erases.push_back(definition::topic_permission_key(vhost_name, name, exchange));
        old_topic_rights.push_back(std::move(rights));
      }
    }
    core_.commit(lock, std::move(batch));
    core_.connections.close_of_user(name, 320, "user '" + name + "' was deleted");
    core_.redrives->follow_rights(name);
    core_.when_durable([done = once_in_force(core_, std::move(answer))] { done({}); });
  }

  void put_limit(std::string user, std::string limit, std::optional<int64_t> value,
                 Answer<void> answer) override {
    if (limit != "max-connections" && limit != "max-channels") {
      return answer(unknown_limit(limit, "max-connections or max-channels"));
    }
    RegistryChange change(core_, answer);
    auto found = core_.registry.users.changed().find(user);
    if (found == core_.registry.users->end())
      return change.refuse(PeerError::not_found("no user '" + user + "'"));
    set_limit(found->second.limits, limit, value);
    change.put(definition::user_key(user), definition::value_of(found->second));
    change.commit();
  }

 private:
  Core& core_;
  LinkManager& links_;
};

}  // namespace

void store_user(Core& core, UserInfo info, const std::optional<std::string>& password,
                UserTerms terms, bool at_start, const Answer<bool>& answer) {
  if (info.name.empty()) return answer(bad_request("the user name must not be empty"));
  if (!terms.keeps_password) {
    if (const auto set = set_password(info, password); !set) return answer(set.error());
  }
  RegistryChange change(core, answer);
  const UserInfo* known = find_in(*core.registry.users, info.name);
  if (known != nullptr) {
    info.limits = known->limits;
    if (terms.keeps_password) {
      info.password_hash = known->password_hash;
      info.hashing_algorithm = known->hashing_algorithm;
    }
    if (const auto allowed = check_user_change(core, *known, &info, terms); !allowed && !at_start)
      return change.refuse(allowed.error());
  } else if (terms.keeps_password) {
    return change.refuse(PeerError::not_found("no user '" + info.name + "'"));
  } else if (info.name.size() > kNameBytesMax) {
    return change.refuse(name_too_long("user name", info.name));
  }
  if (terms.dry_run) return change.leave(success(known == nullptr));
  change.put(definition::user_key(info.name), definition::value_of(info));
  core.slow_hashes.note_user(info.hashing_algorithm, info.password_hash);
  core.open_logins.note(core, info);
  ++link_change_count;  // The user's links depend on the tags.
  bool is_new = core.registry.users.changed().insert_or_assign(info.name, info).second;
  change.commit(success(is_new));
}

std::shared_ptr<UserOperations> make_user_manager(Core& core, LinkManager& links) {
  return std::make_shared<UserManager>(core, links);
}

}  // namespace tarry
