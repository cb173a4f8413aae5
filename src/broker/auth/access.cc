#include "broker/auth/access.h"

#include <algorithm>
#include <boost/algorithm/string/replace.hpp>

#include "broker/auth/passwords.h"
#include "broker/moves/desk.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/vhost_face.h"
#include "broker/wording.h"
#include "tarrymq/oauth/oauth.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

namespace {

/// A limit below 0 allows any number.
bool is_reached(int64_t limit, size_t count) {
  return limit >= 0 && count >= static_cast<size_t>(limit);
}

bool has_local_user(const Core& core, const std::string& user) {
  const std::shared_lock lock(core.registry.mutex);
  return core.registry.users->contains(user);
}

Login token_login(const std::shared_ptr<const TokenGrant>& grant) {
  return {.user = grant->user,
          .token = grant,
          .token_ends_ms = grant->ends_ms,
          .subject = grant->subject};
}

std::string refused_for(const Login& login) {
  return " refused for user '" + login.user + "'" + hint_of(login.token.get());
}

/// A token that is given as the user by mistake must not reach the log.
std::string shown_user(const Core& core, const std::string& user) {
  const bool is_token = user.size() > 64 && user.find("eyJ") != std::string::npos;
  return is_token && has_provider(core.options) ? "(a token, which must be the password)" : user;
}

const TopicRights* local_topic_rights(const Vhost& vhost, const Login& login,
                                      std::string_view exchange) {
  const auto user = vhost.topic_rights.find(login.user);
  if (user == vhost.topic_rights.end()) return nullptr;
  const auto rights = user->second.find(exchange);
  return rights == user->second.end() ? nullptr : &rights->second;
}

/// `is_unchosen` is the result of is_unchosen_login().
bool may_come_from(const Core& core, const std::string& user, const LoginOrigin& from,
                   bool is_unchosen = false) {
  if (!from.of_link && !takes_local_users(core)) return false;
  return (from.loopback && from.foreign_host.empty()) ||
         (!is_loopback_user(core.options, user) && !is_unchosen);
}

/// For the log alone: a client gets the same words in all cases.
std::string why_refused(const Core& core, const std::string& user, const LoginOrigin& from,
                        bool is_unchosen = false) {
  std::shared_lock lock(core.registry.mutex);
  const auto found = core.registry.users->find(user);
  if (found == core.registry.users->end()) return "there is no such user";
  if (!from.of_link && !takes_local_users(core)) return "auth_backends does not have local";
  if (may_come_from(core, user, from, is_unchosen))
    return found->second.password_hash.empty() ? "the user has no password" : "wrong password";
  std::string rule = is_loopback_user(core.options, user)
                         ? "the user may log in only from this machine"
                         : "the default password works only on this machine, so set "
                           "TARRYMQ_DEFAULT_PASSWORD (default_password)";
  if (from.loopback) {
    return rule + ", and the Host '" + printable(from.foreign_host, kNameBytesMax) +
           "' is not one of its names (http_allowed_hosts)";
  }
  if (!is_loopback_user(core.options, user)) return rule;
  const bool listed = std::ranges::count(core.options.loopback_users, user) > 0;
  return rule + (listed ? " (loopback_users)" : " (default_user_loopback_only)");
}

/// A refusal takes as long for those who are checked quickly, or are not there at all, as for who
/// has a slow hash: else it would tell who exists. Twice a check, since it may have to wait.
int64_t refusal_ms(const Core& core) {
  constexpr int64_t kMost = 5'000;
  return std::max<int64_t>(core.options.login_failure_delay_ms,
                           std::min<int64_t>(2 * int64_t{core.slow_hashes.longest_ms()}, kMost));
}

/// It does not wait for the disk, because the next login or start repeats what a crash has lost.
bool replace_hash(Core& core, const UserInfo& checked, const std::string& password) {
  std::unique_lock lock(core.registry.mutex);
  const auto found = core.registry.users.changed().find(checked.name);
  // Another login or an administrator may have changed the hash since the check.
  if (found == core.registry.users->end() || found->second.password_hash != checked.password_hash)
    return false;
  UserInfo& user = found->second;
  user.hashing_algorithm = UserInfo{}.hashing_algorithm;
  user.password_hash = hash_password(password, user.hashing_algorithm);
  DefinitionBatch batch;
  batch.puts.emplace_back(definition::user_key(user.name), definition::value_of(user));
  core.commit(lock, std::move(batch));
  return true;
}

}  // namespace

bool is_loopback_user(const BrokerOptions& options, const std::string& user) {
  return (options.default_user_loopback_only && (user == kGuest || user == options.default_user)) ||
         std::ranges::count(options.loopback_users, user) > 0;
}

bool is_unchosen_login(const BrokerOptions& options, const std::string& user,
                       const std::string& password) {
  if (user != kGuest && user != options.default_user) return false;
  // An empty password comes from a variable that was not set.
  return password.empty() || (password == kGuest && !(options.gives_default_password &&
                                                      options.default_password == kGuest));
}

void replace_unchosen_password(Core& core) {
  const BrokerOptions& options = core.options;
  const std::string& name = options.default_user;
  if (is_loopback_user(options, name) || is_unchosen_login(options, name, options.default_password))
    return;
  std::shared_lock lock(core.registry.mutex);
  const auto found = core.registry.users->find(name);
  if (found == core.registry.users->end()) return;
  const UserInfo user = found->second;
  lock.unlock();
  for (const char* old : {"", kGuest}) {
    if (is_unchosen_login(options, name, old) &&
        password_matches(user.password_hash, user.hashing_algorithm, old) &&
        replace_hash(core, user, options.default_password))
      log_for("broker")->info("user '{}' now has the password that default_password gives", name);
  }
}

bool takes_local_users(const Core& core) {
  return core.options.oauth == nullptr || core.options.oauth->takes_local_users();
}

bool has_provider(const BrokerOptions& options) {
  return options.oauth != nullptr && options.oauth->takes_tokens();
}

Result<void, PeerError> check_right(const Vhost& vhost, const Login* login, Right right,
                                    std::string_view kind, std::string_view name) {
  vhost.mutex.check_held();
  if (!login || login->unrestricted) return {};
  // RabbitMQ's name for the default exchange in permissions.
  std::string_view matched =
      kind == "exchange" && name.empty() ? std::string_view("amq.default") : name;
  const char* word = right == Right::configure ? "configure"
                     : right == Right::write   ? "write"
                                               : "read";
  if (login->token) {
    if (login->token->allows(word, vhost.name, matched)) return {};
  } else if (const auto it = vhost.rights.find(login->user); it != vhost.rights.end()) {
    const Rights& rights = it->second;
    const Pattern& pattern = right == Right::configure ? rights.configure
                             : right == Right::write   ? rights.write
                                                       : rights.read;
    if (pattern.matches(matched)) return {};
  }
  return PeerError::access_refused(std::string(word) + " access to " +
                                   named(kind, matched, vhost.name) + refused_for(*login));
}

Result<void, PeerError> check_topic_right(const Vhost& vhost, const Login* login, Right right,
                                          std::string_view exchange, std::string_view routing_key) {
  vhost.mutex.check_held();
  if (!login || (!login->token && vhost.topic_rights.empty())) return {};
  const Exchange* found = vhost.find_exchange(exchange);
  if (!found || found->spec().type != ExchangeType::topic) return {};
  const bool writes = right == Right::write;
  if (login->token) {
    if (login->token->allows_key(writes ? "write" : "read", vhost.name, exchange, routing_key))
      return {};
  } else if (const TopicRights* rights = local_topic_rights(vhost, *login, exchange);
             !rights || (writes ? rights->write : rights->read).matches(routing_key)) {
    return {};
  }
  return PeerError::access_refused(std::string(writes ? "write" : "read") + " access to topic '" +
                                   std::string(routing_key) + "' in " +
                                   exchange_named(exchange, vhost.name) + refused_for(*login));
}

bool may_write_every_key(const Vhost& vhost, const Login& login, std::string_view topic_exchange) {
  return login.token ? login.token->allows_key("write", vhost.name, topic_exchange, std::nullopt)
                     : local_topic_rights(vhost, login, topic_exchange) == nullptr;
}

std::string topic_expression(std::string expression, const TopicPermissionInfo& info) {
  boost::replace_all(expression, "{username}", Pattern::literal(info.user));
  boost::replace_all(expression, "{vhost}", Pattern::literal(info.vhost));
  return expression;
}

uint32_t Access::refused(Core& core, const std::string& user, const LoginOrigin& from,
                         SteadyTime asked_at, const std::string& why, bool may_be_guess) {
  const SteadyTime now = core.clock.steady_now();
  const bool heard = core.login_guard.may_try(from, now);
  log_for("broker")->warn("login of user '{}' from {} refused: {}", printable(user, kNameBytesMax),
                          from.address,
                          heard ? why : "the address is blocked (login_failures_per_minute)");
  if (heard && may_be_guess && core.login_guard.failed(from, now)) {
    log_for("broker")->warn(
        "{}: logins from this address are temporarily blocked after {} failures "
        "(login_failures_per_minute)",
        from.address, core.options.login_failures_per_minute);
  }
  const int64_t passed_ms = (now.ns - asked_at.ns) / 1'000'000;
  return static_cast<uint32_t>(std::max<int64_t>(refusal_ms(core) - passed_ms, 0));
}

void Access::check_password(Core& core, const std::string& user, const std::string& password,
                            const LoginOrigin& from,
                            std::function<void(std::optional<UserInfo>)> answer) {
  if (!core.login_guard.may_try(from, core.clock.steady_now())) return answer(std::nullopt);
  // Compared with when there is no such user, so that the time taken does not tell who exists.
  static const std::string nobody = hash_password("nobody");
  UserInfo found;
  bool known = false;
  {
    std::shared_lock lock(core.registry.mutex);
    auto it = core.registry.users->find(user);
    known = it != core.registry.users->end();
    if (known) found = it->second;
  }
  const bool may_come =
      known && may_come_from(core, user, from, is_unchosen_login(core.options, user, password));
  if (known && is_slow_algorithm(found.hashing_algorithm)) {
    const std::string hash = found.password_hash;
    core.slow_hashes.check(
        hash, password,
        [may_come, found = std::move(found), answer = std::move(answer)](bool right) {
          answer(right && may_come ? std::optional(found) : std::nullopt);
        });
    return;
  }
  const bool right = password_matches(known ? found.password_hash : nobody,
                                      known ? found.hashing_algorithm : "", password);
  if (right && may_come) {
    // A login is the only time when the broker knows the password.
    if (is_weak_algorithm(found.hashing_algorithm) && replace_hash(core, found, password))
      log_for("broker")->info("replaced the MD5 password hash of user '{}' with a SHA-256 hash",
                              user);
    return answer(std::move(found));
  }
  if (core.slow_hashes.longest_ms() == 0) {
    // Nothing is known yet of how long the others take.
    if (const std::string hash = core.slow_hashes.example(); !hash.empty())
      return core.slow_hashes.check(hash, password,
                                    [answer = std::move(answer)](bool) { answer(std::nullopt); });
  }
  answer(std::nullopt);
}

void Access::check_login(Core& core, const char* protocol, const std::string& user,
                         const std::string& password, const LoginOrigin& from, Verdict answer) {
  const SteadyTime asked_at = core.clock.steady_now();
  auto decide = [&core, protocol, shown = shown_user(core, user), from, asked_at,
                 answer = std::move(answer)](std::optional<UserInfo> found, const std::string& why,
                                             bool may_be_guess) {
    core.login_book.note(protocol, from, found ? found->name : shown, found.has_value());
    const uint32_t wait_ms = found ? 0 : refused(core, shown, from, asked_at, why, may_be_guess);
    answer(std::move(found), wait_ms);
  };
  const bool is_token = has_provider(core.options) && (user.empty() || !token_in(password).empty());
  auto after_password = [&core, user, from, is_token, token = is_token ? password : "",
                         is_unchosen = is_unchosen_login(core.options, user, password),
                         decide = std::move(decide)](std::optional<UserInfo> local) {
    if (local) return decide(std::move(local), "", true);
    if (!is_token || !core.login_guard.may_try(from, core.clock.steady_now())) {
      const char* more =
          has_provider(core.options) ? ", and the password is not a token (JWT)" : "";
      return decide(std::nullopt, why_refused(core, user, from, is_unchosen) + more, true);
    }
    core.options.oauth->verify(token, [decide](const TokenCheck& check) {
      std::optional<UserInfo> found;
      if (const auto& grant = check.grant)
        found =
            UserInfo{.name = grant->user, .password_hash = "", .tags = grant->tags, .token = grant};
      // While the provider is down, all tokens expire. Their clients must not lock out local users.
      decide(std::move(found), check.problem, check.fault == TokenCheck::Fault::invalid);
    });
  };
  if (is_token && !has_local_user(core, user)) return after_password(std::nullopt);
  check_password(core, user, password, from, std::move(after_password));
}

void Access::log_in(std::string user, std::string password, LoginOrigin from,
                    std::function<void(std::unique_ptr<Login>)> answer) {
  Shard* home = Shard::current();
  ShardDesk* desk = core_.desk();
  TARRY_INVARIANT(desk != nullptr);
  const auto decide = [desk, answer = std::move(answer)](const std::optional<UserInfo>& found,
                                                         uint32_t wait_ms) {
    // Guessing passwords takes time; the shard goes on meanwhile.
    if (!found) return desk->run_later(wait_ms, [answer] { answer(nullptr); });
    answer(std::make_unique<Login>(found->token ? token_login(found->token) : Login{found->name}));
  };
  check_login(core_, "amqp091", user, password, from,
              [home, decide](std::optional<UserInfo> found, uint32_t wait_ms) {
                if (Shard::current() == home) return decide(found, wait_ms);
                home->post([decide, found = std::move(found), wait_ms] { decide(found, wait_ms); });
              });
}

/// The client has logged in, so it may hear the reason.
void Access::renew(const Login& login, const std::string& vhost, std::string token,
                   Answer<Login> answer) {
  const auto decide = [user = login.user, subject = login.subject, vhost,
                       answer = std::move(answer)](const TokenCheck& check) {
    const std::string why = !check.grant ? check.problem
                            : check.grant->user != user || check.grant->subject != subject
                                ? "it belongs to another user"
                            : !check.grant->opens(vhost) ? "it has no permission in vhost '" +
                                                               vhost + "'" + check.grant->hint
                                                         : "";
    if (why.empty()) return answer(token_login(check.grant));
    answer(PeerError::connection(530, "the new token was refused: " + why));
  };
  core_.options.oauth->verify(std::move(token),
                              [home = Shard::current(), decide](TokenCheck check) {
                                home->post([decide, check = std::move(check)] { decide(check); });
                              });
}

void Access::log_in_verified(std::string user, LoginOrigin from,
                             std::function<void(std::unique_ptr<Login>)> answer) {
  ShardDesk* desk = core_.desk();
  TARRY_INVARIANT(desk != nullptr);
  std::unique_ptr<Login> login;
  {
    std::shared_lock lock(core_.registry.mutex);
    const auto it = core_.registry.users->find(user);
    const bool known = it != core_.registry.users->end();
    if (known && may_come_from(core_, user, from)) login = std::make_unique<Login>(Login{user});
  }
  core_.login_book.note("amqp091", from, user, login != nullptr);
  if (login) return answer(std::move(login));
  desk->run_later(
      refused(core_, user, from, core_.clock.steady_now(), why_refused(core_, user, from)),
      [answer] { answer(nullptr); });
}

Result<std::shared_ptr<VhostPort>, PeerError> Access::open_vhost(const Login& login,
                                                                 std::string_view name) {
  std::shared_ptr<Vhost> vhost;
  int64_t of_vhost = -1, of_user = -1;
  {
    std::shared_lock lock(core_.registry.mutex);
    vhost = core_.registry.find_vhost(name);
    if (!vhost) return PeerError::connection(530, "vhost " + std::string(name) + " not found");
    if (!vhost->is_open_to(login.user, login.token.get()) && !login.unrestricted) {
      return PeerError::connection(
          530, "access to vhost '" + std::string(name) + "'" + refused_for(login));
    }
    of_vhost = vhost->limit("max-connections");
    auto user = core_.registry.users->find(login.user);
    if (user != core_.registry.users->end())
      of_user = limit_in(user->second.limits, "max-connections");
  }
  if (is_reached(of_vhost, core_.connections.count_of_vhost(name))) {
    return PeerError::connection(
        530, "access to vhost '" + std::string(name) + "' refused for user '" + login.user +
                 "': connection limit (" + std::to_string(of_vhost) + ") is reached");
  }
  if (is_reached(of_user, core_.connections.count_of_user(login.user))) {
    return PeerError::connection(530, "connection refused for user '" + login.user +
                                          "': user connection limit (" + std::to_string(of_user) +
                                          ") is reached");
  }
  return std::shared_ptr<VhostPort>(core_.face(vhost));
}

void Access::connection_opened(const ConnectionInfo&) {
  core_.connections_opened.fetch_add(1, std::memory_order_relaxed);
}

void Access::connection_closed(ConnectionId) {
  core_.connections_closed.fetch_add(1, std::memory_order_relaxed);
  core_.signal.notify();
}

}  // namespace tarry
