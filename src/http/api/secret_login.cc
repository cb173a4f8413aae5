#include "http/api/secret_login.h"

#include <boost/beast/core/string.hpp>

#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/runtime/log.h"

namespace tarry::http {
namespace {
constexpr std::string_view kBearerScheme = "bearer ";
}

bool has_bearer_token(const Request& head) {
  return boost::beast::iequals(std::string_view(head.authorization).substr(0, kBearerScheme.size()),
                               kBearerScheme);
}

SecretLogin::SecretLogin(const HttpSettings& settings)
    : cluster_(*settings.cluster),
      failure_delay_ms_(settings.login_failure_delay_ms),
      guard_(settings.login_failures_per_minute) {}

void SecretLogin::admit(const Request& head, const Api::Admitted& done) {
  std::string_view token = std::string_view(head.authorization).substr(kBearerScheme.size());
  while (token.starts_with(' ')) token.remove_prefix(1);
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
