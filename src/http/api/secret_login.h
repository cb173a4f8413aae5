#pragma once

#include <cstdint>

#include "http/server/message.h"
#include "tarrymq/broker/login_guard.h"
#include "tarrymq/http/management_server.h"
#include "tarrymq/runtime/clock.h"

namespace tarry::http {

/// Returns what follows a scheme such as "bearer " in the Authorization header.
std::optional<std::string_view> after_scheme(const Request& head, std::string_view scheme);

/// Admits callers who send the cluster's secret as a bearer token. It delays and limits wrong
/// guesses like failed logins. Only the server's thread uses it.
class SecretLogin {
 public:
  /// `settings.cluster` must be set.
  explicit SecretLogin(const HttpSettings& settings);
  /// Reports whether the request has a bearer token that is not one of the OAuth provider.
  bool is_meant(const Request& head) const;
  /// The request must have such a token. `done` runs before this returns.
  void admit(const Request& head, const Api::Admitted& done);

 private:
  const ClusterControl& cluster_;
  const OAuth* oauth_;
  const uint32_t failure_delay_ms_;
  const SystemClock clock_;
  LoginGuard guard_;
};

}  // namespace tarry::http
