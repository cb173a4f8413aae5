#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "broker/core.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

inline constexpr const char* kGuest = "guest";
inline constexpr const char* kProtectedTag = "protected";

/// Whether the user may log in only from this machine.
bool is_loopback_user(const BrokerOptions& options, const std::string& user);
/// Whether this is `guest` or the default user with a password that nobody has chosen, which never
/// works from other machines.
bool is_unchosen_login(const BrokerOptions& options, const std::string& user,
                       const std::string& password);
/// Gives the default user the password of the settings, if that user is meant for other machines
/// and still has an unchosen one. Call it at the start.
void replace_unchosen_password(Core& core);
/// Whether local users can log in.
bool takes_local_users(const Core& core);
/// Whether tokens can log in.
bool has_provider(const BrokerOptions& options);

/// The check of a permission, for AMQP and HTTP alike. The error is a 403 in RabbitMQ's words.
/// `kind` is queue or exchange, and a null login may do everything. The caller holds the registry's
/// lock.
Result<void, PeerError> check_right(const Vhost& vhost, const Login* login, Right right,
                                    std::string_view kind, std::string_view name);
/// The same for a key, if the exchange is a topic exchange for which the user has topic
/// permissions.
Result<void, PeerError> check_topic_right(const Vhost& vhost, const Login* login, Right right,
                                          std::string_view exchange, std::string_view routing_key);
bool may_write_every_key(const Vhost& vhost, const Login& login, std::string_view topic_exchange);
/// Returns the expression with {username} and {vhost} filled in, taken literally.
std::string topic_expression(std::string expression, const TopicPermissionInfo& info);

/// Log-in and vhosts for sessions. Any shard.
class Access final : public AccessPort {
 public:
  explicit Access(Core& core) : core_(core) {}

  void log_in(std::string user, std::string password, LoginOrigin from,
              std::function<void(std::unique_ptr<Login>)> answer) override;
  void log_in_verified(std::string user, LoginOrigin from,
                       std::function<void(std::unique_ptr<Login>)> answer) override;
  Result<std::shared_ptr<VhostPort>, PeerError> open_vhost(const Login& login,
                                                           std::string_view vhost) override;
  bool takes_tokens() const override { return has_provider(core_.options); }
  void renew(const Login& login, const std::string& vhost, std::string token,
             Answer<Login> answer) override;
  void connection_opened(const ConnectionInfo& info) override;
  void connection_closed(ConnectionId id) override;

  /// Checks a password or a token, and notes the attempt. A refusal has still to wait for
  /// `wait_ms`, so that its time tells nothing. Any thread may call it, and it does not block. The
  /// answer comes at once or on another thread.
  using Verdict = std::function<void(std::optional<UserInfo>, uint32_t wait_ms)>;
  static void check_login(Core& core, const char* protocol, const std::string& user,
                          const std::string& password, const LoginOrigin& from, Verdict answer);

 private:
  /// Answers with the local user, on another thread if the hash is slow on purpose (bcrypt).
  static void check_password(Core& core, const std::string& user, const std::string& password,
                             const LoginOrigin& from,
                             std::function<void(std::optional<UserInfo>)> answer);
  /// Logs a refusal, counts it if it may be a guess, and returns its `wait_ms`.
  static uint32_t refused(Core& core, const std::string& user, const LoginOrigin& from,
                          SteadyTime asked_at, const std::string& why, bool may_be_guess = true);

  Core& core_;
};

}  // namespace tarry
