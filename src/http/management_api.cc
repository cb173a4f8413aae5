#include <boost/beast/core/string.hpp>
#include <utility>

#include "http/api/api.h"
#include "http/api/common.h"
#include "http/api/proven_answer.h"
#include "http/api/secret_login.h"
#include "http/json/cluster_view.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/http/management_server.h"
#include "tarrymq/oauth/oauth.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

/// With the challenge that clients wait for, but not for a script of our own pages: a browser would
/// open its own dialog and remember what is typed there.
Response unauthorised(const std::string& fetch_site, std::string_view hint = {}) {
  Response response = Response::error(
      401, "not_authorised", hint.empty() ? "Login failed" : "Login failed." + std::string(hint));
  if (fetch_site == "same-origin") return response;
  // RabbitMQ's realm: libraries (Perl's LWP) keep a password for that name.
  response.headers.emplace_back("WWW-Authenticate",
                                "Basic realm=\"RabbitMQ Management\", charset=\"UTF-8\"");
  return response;
}

/// User and password of a Basic authorization field; none if it is another scheme or malformed.
std::optional<std::pair<std::string, std::string>> basic_credentials(const Request& head) {
  const auto encoded = after_scheme(head, "basic ");
  const auto decoded = encoded ? base64_decode(*encoded) : std::nullopt;
  if (!decoded) return std::nullopt;
  const size_t colon = decoded->find(':');
  if (colon == std::string::npos) return std::nullopt;
  return std::pair(decoded->substr(0, colon), decoded->substr(colon + 1));
}

/// A browser that was told to by another site: it sends Origin (or Sec-Fetch-Site), and maybe
/// remembered credentials.
bool comes_from_another_site(const Request& head) {
  if (head.method == Method::get) return false;
  if (head.fetch_site == "cross-site" || head.fetch_site == "same-site") return true;
  if (head.origin.empty()) return false;
  const size_t scheme_end = head.origin.find("://");
  if (scheme_end == std::string::npos) return true;  // "null" and the like
  return !boost::beast::iequals(std::string_view(head.origin).substr(scheme_end + 3), head.host);
}

bool allowed(Access access, const Caller& caller) {
  switch (access) {
    case Access::anyone:
      return true;
    case Access::any_tag:
    case Access::management:
      return caller.any_tag();
    case Access::monitoring:
      return caller.monitoring();
    case Access::policymaker:
      return caller.policymaker();
    case Access::monitoring_or_policymaker:
      return caller.monitoring() || caller.policymaker();
    case Access::administrator:
      return caller.administrator();
  }
  return false;
}

const char* tags_for(Access access) {
  return access == Access::monitoring                  ? "monitoring or administrator"
         : access == Access::policymaker               ? "policymaker or administrator"
         : access == Access::monitoring_or_policymaker ? "monitoring, policymaker or administrator"
                                                       : "administrator";
}

/// A user without permissions in the path's vhost gets no further, so that no answer tells what is
/// there or what is wrong with the request. The controllers check an administrator's permissions
/// where the operation needs them.
std::optional<Response> stranger_to_vhost(Context& context, const Route& route,
                                          const std::string& vhost, const Caller& caller) {
  const bool checked = route.access == Access::management || route.access == Access::policymaker;
  if (!checked || caller.administrator() || !vhost_exists(context, vhost) ||
      context.broker.permissions->may_access(login_of(caller), vhost))
    return std::nullopt;
  return vhost_forbidden(caller, vhost);
}

/// Returns why somebody who has logged in may not use the route, or nothing.
std::optional<Response> route_refusal(Context& context, const Route& route,
                                      const std::optional<std::string>& vhost, const Caller& caller,
                                      const std::string& address) {
  if (!caller.any_tag()) {
    log_for("http")->warn(
        "login of user '{}' from {} refused: the user has no tag for the HTTP API{}", caller.user,
        address, hint_of(caller.token.get()));
    return Response::error(caller.token ? 401 : 403, "not_authorised", "Not management user");
  }
  if (!allowed(route.access, caller)) {
    return Response::forbidden(
        std::string("the user does not have the tag required for this operation: ") +
        tags_for(route.access) + hint_of(caller.token.get()));
  }
  return vhost ? stranger_to_vhost(context, route, *vhost, caller) : std::nullopt;
}

}  // namespace

Context::Context(Monitor& of_broker, const HttpSettings& settings)
    : broker(of_broker.broker),
      monitor(of_broker),
      node(settings.cluster == nullptr ? broker.node->status().node
                                       : api_node_name(settings.cluster->status().node)),
      process(settings.process),
      cluster(settings.cluster),
      oauth(settings.oauth) {}

bool Context::takes_tokens() const { return oauth != nullptr && oauth->takes_tokens(); }

ManagementApi::~ManagementApi() = default;

ManagementApi::ManagementApi(Monitor& monitor, const HttpSettings& settings)
    : context_(monitor, settings),
      local_names_(settings.allowed_hosts),
      lists_(settings.listings_max),
      scrapes_(settings.listings_max),
      gets_(settings.listings_max),
      searches_(settings.listings_max),
      connections_max_(settings.connections_max),
      lead_check_(settings.lead_check) {
  if (settings.cluster != nullptr) secret_login_ = std::make_unique<SecretLogin>(settings);
  add_page_routes(router_, context_);
  add_page_login_routes(router_, context_, settings);
  add_overview_routes(router_, context_);
  add_attention_routes(router_, context_);
  add_alert_routes(router_, context_);
  add_node_routes(router_, context_);
  add_cluster_routes(router_, context_.cluster);
  add_health_routes(router_, context_);
  add_vhost_routes(router_, context_);
  add_exchange_routes(router_, context_);
  add_queue_routes(router_, context_);
  add_message_routes(router_, context_);
  add_delayed_routes(router_, context_);
  add_redrive_routes(router_, context_);
  add_stream_routes(router_, context_);
  add_import_routes(router_, context_);  // One of them begins like the next ones.
  add_failure_routes(router_, context_);
  add_search_routes(router_, context_);
  add_retry_routes(router_, context_);
  add_flow_routes(router_, context_);
  add_retry_rule_routes(router_, context_);
  add_protect_route(router_, context_);
  add_binding_routes(router_, context_);
  add_connection_routes(router_, context_);
  add_consumer_routes(router_, context_);
  add_definition_routes(router_, context_);
  add_policy_routes(router_, context_);
  add_parameter_routes(router_, context_);
  add_link_routes(router_, context_);
  add_schedule_routes(router_, context_);
  add_user_routes(router_, context_);
  add_login_attempt_routes(router_, context_);
  add_oauth_check_route(router_, context_);
  add_permission_routes(router_, context_);
  add_limit_routes(router_, context_);
  add_timeline_routes(router_, context_);
  add_log_routes(router_, context_);
  add_metrics_routes(router_, context_, Access::monitoring);
  add_process_routes(router_, context_);
  add_compat_routes(router_, context_);
  add_openapi_routes(router_, context_);
}

void ManagementApi::admit(Request& head, Admitted done) {
  take_dry_run_prefix(head);
  auto match = router_.match(head.method, head.segments);
  if (match.allow.empty()) return done(Response::not_found(), {});
  if (match.route == nullptr) {
    const bool options = head.method_text == "OPTIONS";
    Response response =
        options
            ? Response::no_content()
            : Response::error(405, "method_not_allowed",
                              head.method_text +
                                  " is not allowed for this path; allowed methods: " + match.allow);
    response.headers.emplace_back("Allow", match.allow + ", OPTIONS");
    return done(std::move(response), {});
  }
  head.captures = std::move(match.captures);
  head.route = match.route;
  head.may_be_large = match.route->is_large;
  if (comes_from_another_site(head)) {
    return done(
        Response::forbidden("refused: the request comes from another site (" + head.origin + ")"),
        {});
  }
  const Access access = match.route->access;
  if (access == Access::anyone) return done(std::nullopt, {});
  if (secret_login_ && is_cluster_route(*match.route) && secret_login_->is_meant(head))
    return secret_login_->admit(head, done);
  std::optional<std::string> vhost;
  if (match.route->vhost_capture) vhost = head.captures.at(*match.route->vhost_capture);
  const auto let_in = [this, route = match.route, vhost, address = head.peer_host](
                          const Admitted& then, Caller caller) {
    auto forbidden = route_refusal(context_, *route, vhost, caller, address);
    then(std::move(forbidden), std::move(caller));
  };
  // The cookie comes first, because a proxy may add a password.
  if (const std::string id = page_session_of(context_, head); !id.empty()) {
    return context_.oauth->check_session(id, [done, let_in](const TokenCheck& check) {
      if (check.grant) return let_in(done, {check.grant->user, check.grant->tags, check.grant});
      done(Response::error(401, "not_authorised", check.problem), {});
    });
  }
  auto credentials = basic_credentials(head);
  if (const auto token = after_scheme(head, "bearer "); token && context_.takes_tokens())
    credentials.emplace("", *token);
  if (!credentials) {
    // Many clients send credentials only after a challenge, so a missing header is no failure.
    // Nor is the word that the pages send beside a cookie, which may have expired.
    if (!head.authorization.empty() && head.authorization != "cookie") {
      log_for("http")->warn(
          "login from {} refused: the Authorization header is not of the form "
          "Basic base64(user:password)",
          head.peer_host);
    }
    return done(unauthorised(head.fetch_site), {});
  }
  const LoginOrigin from{head.peer_host, head.peer_loopback,
                         local_names_.contains(head.host, head.via_node) ? "" : head.host};
  const std::string hint(refusal_hint(credentials->second, from));
  context_.broker.users->log_in(
      std::move(credentials->first), std::move(credentials->second), from,
      [done = std::move(done), let_in, hint, site = head.fetch_site](std::optional<UserInfo> user) {
        user ? let_in(done, {std::move(user->name), std::move(user->tags), user->token})
             : done(unauthorised(site, hint), {});
      });
}

void ManagementApi::stop_workers() {
  listing_workers_.stop();
  bulk_worker_.stop();
  change_worker_.stop();
}

Places* ManagementApi::places_for(Work work) {
  switch (work) {
    case Work::listing:
      return &lists_;
    case Work::monitoring:
      return &scrapes_;
    case Work::taking:
      return &gets_;
    case Work::searching:
      return &searches_;
    case Work::exporting:
      return &exports_;
    default:
      return nullptr;
  }
}

/// A change that waits for the disk keeps its connection, so readers need some that changes cannot
/// take. Deletions get a further share, because they make room on the disk.
bool ManagementApi::count_change(Request& request) {
  const size_t most = connections_max_ * (request.method == Method::del ? 7 : 6) / 8;
  if (static_cast<size_t>(changes_.use_count()) > std::max<size_t>(most, 1)) return false;
  request.held.push_back(changes_);
  return true;
}

void ManagementApi::serve(std::shared_ptr<Request> request, Responder responder) {
  constexpr size_t kQuickBodyBytesMax = 256 << 10;  // Parsing this takes a few milliseconds.
  const Route* route = request->route;
  if (const std::string& name = route->query_capture; !name.empty()) {
    // A further parameter may be the rest of a name whose & was not encoded.
    const QueryPairs query = std::exchange(request->query, {});
    if (query.size() != 1 || query[0].first != name || query[0].second.empty()) {
      return responder.send(
          Response::bad_request("this route needs the parameter '" + name +
                                "' with a percent-encoded value, and takes no other"));
    }
    request->captures.push_back(query[0].second);
  }
  const bool large = request->body.size() > kQuickBodyBytesMax;
  Work work = route->work;
  if (work == Work::taking && !large && get_only_looks(*request)) work = Work::listing;
  // A dry run may visit many objects, although the change itself does not.
  if (work == Work::quick && route->dry_run == DryRun::checked &&
      (request->audit.is_dry_run || !request->confirm.empty()))
    work = Work::survey;
  const bool is_change = request->method != Method::get && work != Work::listing;
  if (is_change && !count_change(*request)) {
    count_limit_hit(Limit::http_connections);
    return responder.send(Response::error(
        503, "busy", "too many changes are waiting, probably for the disk; try again later"));
  }
  if (is_change && lead_check_ != nullptr && !request->audit.is_dry_run)
    responder = prove_lead_first(*lead_check_, request, std::move(responder));
  if (work == Work::quick && !large && !is_change)
    return served_.serve(std::move(request), std::move(responder));
  const bool bulky = large || work == Work::bulk || work == Work::exporting;
  WorkerPool& workers = bulky                 ? bulk_worker_
                        : work == Work::quick ? change_worker_
                                              : listing_workers_;
  responder = workers.adopt(std::move(responder));
  const auto begin = [this, work, request, responder](std::shared_ptr<void> place) {
    // The broker keeps the messages in memory until their removal is stored.
    if (work == Work::taking) request->held.push_back(std::move(place));
    served_.serve(request, responder);
  };
  if (Places* places = places_for(work)) {
    // Admission has checked the vhost of a path. A request about all vhosts waits as its user's.
    return places->ask(responder, begin,
                       route->vhost_capture ? "vhost " + request->capture(*route->vhost_capture)
                                            : "user " + request->caller.user);
  }
  responder.go_on_later([begin] { begin(nullptr); });
}

}  // namespace tarry::http
