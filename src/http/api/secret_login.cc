#include "http/api/secret_login.h"

#include <boost/beast/core/string.hpp>

#include "tarrymq/oauth/oauth.h"
#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/runtime/log.h"

namespace tarry::http {

std::optional<std::string_view> after_scheme(const Request& head, std::string_view scheme) {
  std::string_view rest = head.authorization;
  if (!boost::beast::iequals(rest.substr(0, scheme.size()), scheme)) return std::nullopt;
  rest.remove_prefix(scheme.size());
  while (rest.starts_with(' ')) rest.remove_prefix(1);
  return rest;
}

SecretLogin::SecretLogin(const HttpSettings& settings)
    : cluster_(*settings.cluster),
      oauth_(settings.oauth),
      failure_delay_ms_(settings.login_failure_delay_ms),
      guard_(settings.login_failures_per_minute) {}

bool SecretLogin::is_meant(const Request& head) const {
  const auto token = after_scheme(head, "bearer ");
  return token && (oauth_ == nullptr || !oauth_->takes_tokens() || token_in(*token).empty());
}

void SecretLogin::admit(const Request& head, const Api::Admitted& done) {
  const std::string_view token = after_scheme(head, "bearer ").value_or("");
  const LoginOrigin from{head.peer_host, head.peer_loopback};
  const SteadyTime now = clock_.steady_now();
  if (guard_.may_try(from, now)) {
    if (cluster_.is_secret(token)) return done(std::nullopt, {"", {"administrator"}});
    log_for("http")->warn("request from {} refused: wrong cluster secret", from.address);
    if (guard_.failed(from, now)) {
      log_for("http")->warn(
          "{}: the cluster secret is temporarily not accepted from this address "
          "(login_failures_per_minute)",
          from.address);
    }
  } else {
    log_for("http")->warn(
        "request from {} refused: the address is blocked (login_failures_per_minute)",
        from.address);
  }
  Response refusal = Response::error(401, "not_authorised", "Login failed");
  refusal.headers.emplace_back("WWW-Authenticate", "Bearer realm=\"TarryMQ cluster\"");
  refusal.delay_ms = failure_delay_ms_;
  done(std::move(refusal), {});
}

}  // namespace tarry::http
