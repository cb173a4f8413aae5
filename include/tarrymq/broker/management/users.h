#pragma once

#include "tarrymq/broker/management.h"

namespace tarry {

class UserOperations {
 public:
  virtual ~UserOperations() = default;
  /// Null after login_failure_delay_ms if refused.
  virtual void log_in(std::string user, std::string password, LoginOrigin from,
                      std::function<void(std::optional<UserInfo>)> answer) = 0;
  /// Log-ins since the start or the last reset, by protocol; or by protocol, address and user,
  /// for the sources that tried last.
  virtual std::vector<LoginAttempts> login_attempts(bool by_source) = 0;
  virtual void forget_login_attempts() = 0;
  virtual std::vector<UserInfo> list() = 0;
  virtual std::optional<UserInfo> find(std::string_view name) = 0;
  /// Creates or replaces. A `password` is hashed with a new salt; else info.password_hash is stored
  /// as it is. The answer tells whether it is new.
  virtual void put(UserInfo info, std::optional<std::string> password, Answer<bool> answer) = 0;
  virtual void remove(std::string name, Answer<void> answer) = 0;  // 404
  /// max-connections or max-channels; no value: no limit any more. 400: unknown limit, 404: no such
  /// user.
  virtual void put_limit(std::string user, std::string limit, std::optional<int64_t> value,
                         Answer<void> answer) = 0;
};

}  // namespace tarry
