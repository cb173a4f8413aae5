// Says what is wrong with the provider or with a token, or what the token allows.
#include "http/api/common.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/oauth/oauth.h"

namespace tarry::http {
namespace {

Response oauth_report(const std::vector<OAuthStep>& steps, Json token = nullptr) {
  Json lines = Json::array();
  for (const OAuthStep& step : steps) {
    lines.push_back({{"name", step.name}, {"ok", step.ok}, {"text", step.text}});
    if (step.is_warning) lines.back()["warning"] = true;
  }
  return Response::json(Json{{"ok", std::ranges::all_of(steps, &OAuthStep::ok)},
                             {"steps", std::move(lines)},
                             {"token", std::move(token)}});
}

Response token_report(Context& context, std::vector<OAuthStep> steps, const TokenCheck& check) {
  if (!check.grant) {
    steps.push_back({"token", false, check.problem});
    return oauth_report(steps);
  }
  const TokenGrant& grant = *check.grant;
  std::vector<std::string> vhosts;
  for (const VhostInfo& one :
       context.broker.vhosts->list_without_totals({"", grant.user, check.grant}))
    vhosts.push_back(one.name);
  const bool is_useful = !vhosts.empty() || grant.may_use_api();
  const std::string opened = !vhosts.empty()             ? counted(vhosts.size(), "vhost", "vhosts")
                             : grant.permissions.empty() ? "no vhost"
                                                         : "no vhost that exists";
  steps.push_back({"token", true, "valid for user '" + peer_text(grant.user) + "'"});
  steps.push_back({"scopes", is_useful,
                   "the token opens " + opened + ", and has " + (grant.may_use_api() ? "a" : "no") +
                       " tag for the HTTP API and the pages" + grant.hint});
  return oauth_report(steps, {{"user", grant.user},
                              {"subject", grant.subject},
                              {"expires_at", grant.expires_ms},
                              {"scopes", grant.scopes()},
                              {"vhosts", vhosts},
                              {"ignored", check.ignored}});
}

void check_oauth(Context& context, const std::shared_ptr<Request>& request,
                 const Responder& responder) {
  BodyReader reader(*request);
  const std::optional<std::string> token = reader.optional_text("token");
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  if (!context.takes_tokens()) {
    return responder.send(oauth_report({{"settings", false,
                                         "oauth_issuer is not set, or auth_backends does not have "
                                         "oauth; if you have just sent SIGHUP, see the log"}}));
  }
  const auto go_on = [=, &context](const std::vector<OAuthStep>& steps) {
    if (!token) return responder.send(oauth_report(steps));
    context.oauth->verify(*token, [=, &context](const TokenCheck& check) {
      responder.send_later([=, &context] { return token_report(context, steps, check); });
    });
  };
  context.oauth->diagnose(request->caller.administrator(), go_on);
}

}  // namespace

void add_oauth_check_route(Router& router, Context& context) {
  const Routes add{router, context, "Users", Access::any_tag};
  add(kPost, "/api/auth/check_oauth", check_oauth,
      "Checks the OAuth provider, and says what a token allows or why it is refused", "200")
      .on(Work::survey)
      .strict_body({"token"})
      .unaudited();
}

}  // namespace tarry::http
