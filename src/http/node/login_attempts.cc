// Counts of login attempts.
#include "http/api/common.h"
#include "tarrymq/broker/management/users.h"

namespace tarry::http {
namespace {

Response list(Context& context, const Request& request, bool by_source) {
  if (!is_known_node(context, request.capture(0))) return Response::not_found();
  Json out = Json::array();
  if (request.capture(0) != context.node) return Response::json(out);  // Followers check no logins.
  for (const LoginAttempts& attempts : context.broker.users->login_attempts(by_source)) {
    Json one{{"protocol", attempts.protocol},
             {"auth_attempts", attempts.succeeded + attempts.failed},
             {"auth_attempts_succeeded", attempts.succeeded},
             {"auth_attempts_failed", attempts.failed}};
    if (by_source) {
      one["remote_address"] = attempts.address;
      one["username"] = attempts.user;
    }
    out.push_back(std::move(one));
  }
  return Response::json(out);
}

/// Both lists begin anew, whichever is named, as in RabbitMQ.
Response forget(Context& context, const Request& request) {
  if (!is_known_node(context, request.capture(0))) return Response::not_found();
  if (request.capture(0) == context.node) context.broker.users->forget_login_attempts();
  return Response::no_content();
}

}  // namespace

void add_login_attempt_routes(Router& router, Context& context) {
  const Routes add{router, context, "Users", Access::monitoring};
  const std::string path = "/api/auth/attempts/{node}";
  add(kGet, path, bound(list, false), "Counts login attempts since startup, by protocol");
  add(kGet, path + "/source", bound(list, true),
      "Counts login attempts by address and user, for the 1,000 most recent sources");
  add(kDelete, path, forget, "Resets the login attempt counters")
      .audit({"node", "reset", "reset the counts of logins"})
      .also(path + "/source");
}

}  // namespace tarry::http
