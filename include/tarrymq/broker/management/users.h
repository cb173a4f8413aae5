#pragma once

#include <set>

#include "tarrymq/broker/management.h"

namespace tarry {

/// How a user is changed or deleted.
struct UserTerms {
  /// An administrator of the OAuth provider asks. That one stays, so no local one has to.
  bool by_token = false;
  bool keeps_password = false;  // The stored hash stays, and the user has to exist (404).
  bool dry_run = false;         // The answer is the same, and nothing changes.
};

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
  /// as it is. The answer tells whether it is new. This and remove() also fail as may_lose() does.
  virtual void put(UserInfo info, std::optional<std::string> password, Answer<bool> answer,
                   UserTerms terms = {}) = 0;
  virtual void remove(std::string name, Answer<void> answer, UserTerms terms = {}) = 0;  // 404
  /// Returns 409 if these users include all local administrators who can log in, and there is one.
  virtual Result<void, PeerError> may_lose(const std::set<std::string>& names) = 0;
  /// max-connections or max-channels; no value: no limit any more. 400: unknown limit, 404: no such
  /// user.
  virtual void put_limit(std::string user, std::string limit, std::optional<int64_t> value,
                         Answer<void> answer) = 0;
};

}  // namespace tarry
