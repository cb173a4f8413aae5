#include "broker/auth/access.h"
#include "broker/auth/passwords.h"
#include "broker/management/management_face.h"
#include "broker/moves/desk.h"
#include "broker/policy/rule_changes.h"
#include "broker/registry/definition_memory.h"
#include "broker/registry/in_force.h"
#include "broker/stored/definition_codec.h"
#include "broker/success.h"
#include "broker/wording.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

/// The first part is RabbitMQ's text.
PeerError protected_user(const std::string& name) {
  return bad_request("Protected users cannot be modified via the HTTP API: user '" + name +
                     "' has the tag protected, so only load_definitions can change it");
}

}  // namespace

void ManagementFace::on_first_shard(std::function<void()> work) {
  core_.shards[0]->post(std::move(work));
}

void ManagementFace::when_shards_caught_up(std::function<void()> then) {
  after_effects(core_, std::move(then));
}

// -- Users and rights

void ManagementFace::log_in(std::string user, std::string password, LoginOrigin from,
                            std::function<void(std::optional<UserInfo>)> answer) {
  const SteadyTime asked_at = core_.clock.steady_now();
  Access::check_password(
      core_, user, password, from,
      [this, user, from, asked_at, answer = std::move(answer)](std::optional<UserInfo> found) {
        core_.login_book.note("http", from, user, found.has_value());
        if (found) return answer(std::move(found));
        const uint32_t wait_ms = Access::refused(core_, user, from, asked_at);
        on_first_shard([core = &core_, wait_ms, answer] {
          core->desks[0]->run_later(wait_ms, [answer] { answer(std::nullopt); });
        });
      });
}

std::vector<LoginAttempts> ManagementFace::login_attempts(bool by_source) {
  return by_source ? core_.login_book.by_source() : core_.login_book.by_protocol();
}

void ManagementFace::forget_login_attempts() { core_.login_book.forget(); }

bool ManagementFace::may_access(std::string_view user, std::string_view vhost) {
  std::shared_lock lock(core_.registry.mutex);
  auto found = core_.registry.find_vhost(vhost);
  return found && found->rights.find(user) != found->rights.end();
}

Result<void, PeerError> ManagementFace::may_write_to(const Login& login, std::string_view vhost,
                                                     std::string_view exchange) {
  std::shared_lock lock(core_.registry.mutex);
  auto found = core_.registry.find_vhost(vhost);
  if (!found) return no_vhost(vhost);
  return Core::check_right(*found, &login, Right::write, "exchange", without_line_ends(exchange));
}

void ManagementFace::put_user(UserInfo info, std::optional<std::string> password,
                              Answer<bool> answer) {
  store_user(std::move(info), password, false, answer);
}

void ManagementFace::store_user(UserInfo info, const std::optional<std::string>& password,
                                bool even_if_protected, const Answer<bool>& answer) {
  if (info.name.empty()) return answer(bad_request("the user name must not be empty"));
  if (password) {
    if (is_slow_algorithm(info.hashing_algorithm) || is_weak_algorithm(info.hashing_algorithm))
      info.hashing_algorithm = UserInfo{}.hashing_algorithm;
    info.password_hash = hash_password(*password, info.hashing_algorithm);
    if (info.password_hash.empty()) {
      return answer(bad_request("hashing_algorithm '" + info.hashing_algorithm +
                                "' is not supported; the supported algorithms are " +
                                kKnownAlgorithms));
    }
  } else if (!password_hash_valid(info.password_hash, info.hashing_algorithm)) {
    return answer(bad_request("password_hash is not a valid salted hash for " +
                              info.hashing_algorithm + "; the supported algorithms are " +
                              kKnownAlgorithms));
  }
  std::unique_lock lock(core_.registry.mutex);
  if (auto known = core_.registry.users.find(info.name); known != core_.registry.users.end()) {
    if (known->second.has_tag(kProtectedTag) && !even_if_protected) {
      lock.unlock();
      return answer(protected_user(info.name));
    }
    info.limits = known->second.limits;
  }
  DefinitionBatch batch;
  batch.puts.emplace_back(definition::user_key(info.name), definition::user_value(info));
  core_.slow_hashes.note_user(info.hashing_algorithm, info.password_hash);
  core_.open_logins.note(core_, info);
  bool is_new = core_.registry.users.insert_or_assign(info.name, info).second;
  core_.commit(lock, std::move(batch), [answer, is_new] { answer(success(is_new)); });
}

void ManagementFace::delete_user(std::string name, Answer<void> answer) {
  std::unique_lock lock(core_.registry.mutex);
  const auto user = core_.registry.users.find(name);
  if (user == core_.registry.users.end()) {
    lock.unlock();
    return answer_already_deleted(core_, definition::user_key(name), answer,
                                  PeerError::not_found("no user '" + name + "'"));
  }
  if (user->second.has_tag(kProtectedTag)) {
    lock.unlock();
    return answer(protected_user(name));
  }
  user->second.password_hash.clear();
  core_.open_logins.note(core_, user->second);
  core_.registry.users.erase(user);
  DefinitionBatch batch;
  batch.erases.push_back(definition::user_key(name));
  // Freeing compiled patterns is slow, so that happens after the lock is released.
  std::vector<Rights> old_rights;
  std::vector<TopicRights> old_topic_rights;
  const auto vhosts = core_.registry.vhosts_of_user.extract(name);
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
  core_.when_durable([done = once_in_force(core_, std::move(answer))] { done({}); });
}

void ManagementFace::put_permission(PermissionInfo info, Answer<bool> answer) {
  Rights rights{info, {}, {}, {}};
  struct Part {
    const char* name;
    const std::string& text;
    Pattern& pattern;
  };
  for (const Part& part :
       {Part{"configure", info.configure, rights.configure},
        Part{"write", info.write, rights.write}, Part{"read", info.read, rights.read}}) {
    auto compiled = Pattern::compile_permission(part.text);
    if (!compiled) return answer(bad_request(std::string(part.name) + ": " + compiled.error()));
    part.pattern = *compiled;
  }
  std::unique_lock lock(core_.registry.mutex);
  auto vhost = core_.registry.find_vhost(info.vhost);
  bool user_there = core_.registry.users.contains(info.user);
  if (!vhost || !user_there) {
    lock.unlock();
    return answer(
        bad_request(vhost ? "no user '" + info.user + "'" : "no vhost '" + info.vhost + "'"));
  }
  DefinitionBatch batch;
  batch.puts.emplace_back(definition::permission_key(info.vhost, info.user),
                          definition::permission_value(info));
  bool is_new = vhost->rights.insert_or_assign(info.user, std::move(rights)).second;
  core_.registry.rights_changed(*vhost, info.user);
  core_.commit(lock, std::move(batch), [answer, is_new] { answer(success(is_new)); });
}

void ManagementFace::delete_permission(std::string user, std::string vhost_name,
                                       Answer<void> answer) {
  std::unique_lock lock(core_.registry.mutex);
  auto vhost = core_.registry.find_vhost(vhost_name);
  if (!vhost || vhost->rights.erase(user) == 0) {
    lock.unlock();
    return answer_already_deleted(
        core_, definition::permission_key(vhost_name, user), answer,
        PeerError::not_found("user '" + user + "' has no permissions in vhost '" + vhost_name +
                             "'"));
  }
  DefinitionBatch batch;
  batch.erases.push_back(definition::permission_key(vhost_name, user));
  core_.registry.rights_changed(*vhost, user);
  core_.commit(lock, std::move(batch), [answer] { answer({}); });
}

// -- Vhosts

void ManagementFace::put_vhost(VhostInfo info, Answer<bool> answer) {
  const std::string name = info.name;
  if (name.empty() || name.size() > 255)
    return answer(bad_request("a vhost name must be 1 to 255 bytes long"));
  if (!info.default_queue_type.empty() && !declarable_queue_type(info.default_queue_type)) {
    return answer(bad_request("default_queue_type: expected classic or quorum, got '" +
                              info.default_queue_type + "'"));
  }
  std::unique_lock lock(core_.registry.mutex);
  if (core_.registry.reserved_vhost_names.contains(name)) {
    return core_.registry.reserved_vhost_names.wait_for(name, [this, info, answer] {
      on_first_shard([this, info, answer] { put_vhost(info, answer); });
    });
  }
  auto vhost = core_.registry.find_vhost(name);
  bool is_new = !vhost;
  if (is_new && !definitions_may_grow()) {
    lock.unlock();
    return answer(no_memory_for("vhost '" + name + "'"));
  }
  if (is_new) vhost = core_.registry.add_vhost(name);
  info.limits = vhost->about.limits;
  vhost->about = std::move(info);
  DefinitionBatch batch;
  batch.puts.emplace_back(definition::vhost_key(name), definition::vhost_value(*vhost));
  core_.commit(lock, std::move(batch), [answer, is_new] { answer(success(is_new)); });
}

// -- Policies

void ManagementFace::put_policy(PolicyInfo info, bool operator_policy, Answer<bool> answer) {
  const auto policy = prepare_policy(core_, std::move(info), operator_policy);
  if (!policy) return answer(policy.error());
  NewRules rules;
  (operator_policy ? rules.operator_policies : rules.policies).push_back(*policy);
  put_rules(core_, (*policy)->info.vhost, rules, std::move(answer));
}

void ManagementFace::delete_policy(std::string vhost, std::string name, bool operator_policy,
                                   Answer<void> answer) {
  delete_policy_rule(core_, vhost, name, operator_policy, std::move(answer));
}

}  // namespace tarry
