// The way of a browser to the provider and back. The broker keeps nothing about a login before it
// has succeeded, so a change of leader on the way does no harm.
#include <openssl/crypto.h>

#include "http/api/common.h"
#include "tarrymq/broker/login_guard.h"
#include "tarrymq/http/management_server.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/oauth/oauth.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

constexpr size_t kLoginSecretBytes = 43, kPlaceBytesMax = 1000, kProblemBytesMax = 1800;
constexpr uint64_t kLoginSeconds = 300, kResourceSeconds = 30ULL * 86'400;
/// It ends the cookie of a login that has named the resource. Base64 does not have it.
constexpr char kResourceMark = '.';

/// The configured address of the pages that a request has used, and its cookies.
struct Site : PagesAddress {
  /// The Host only chooses among the addresses. It returns nothing if there are none.
  static std::optional<Site> of(const Context& context, const Request& request) {
    if (!context.takes_tokens()) return std::nullopt;
    const std::vector<PagesAddress> all = context.oauth->pages().addresses;
    if (all.empty()) return std::nullopt;
    const auto used = std::ranges::find(all, in_lower_case(request.host), &PagesAddress::host);
    return Site{used == all.end() ? all.front() : *used};
  }

  /// Browsers do not keep the cookies of different ports apart.
  std::string prefix(const std::string& kind) const {
    return "tarry_" + kind + "_" + std::to_string(port) + "=";
  }

  std::string cookie(const Request& request, const std::string& kind) const {
    const std::string name = prefix(kind);
    for (const std::string_view one : items_of(request.cookies, ";")) {
      if (one.starts_with(name)) return std::string(one.substr(name.size()));
    }
    return {};
  }

  /// Without a value, it removes the cookie.
  void set(Response& response, const std::string& kind, const std::string& value = "",
           uint64_t seconds = 0) const {
    response.headers.emplace_back("Set-Cookie", prefix(kind) + value + "; Path=" + path +
                                                    (kind == "session" ? "/api" : "/oauth") +
                                                    "; Max-Age=" + std::to_string(seconds) +
                                                    "; HttpOnly; SameSite=Lax" +
                                                    (is_https ? "; Secure" : ""));
  }

  /// A text in the address would let anybody write on the login page, so it goes into a cookie.
  Response back_to(const std::string& place, const std::string& problem = "") const {
    Response response = redirect_to(url + "/" + (place.empty() ? "" : "#" + request_target(place)));
    if (!problem.empty())
      set(response, "problem", base64url_encode(printable(problem, kProblemBytesMax)), 60);
    return response;
  }

  static Response redirect_to(const std::string& to) { return {302, "", "", {{"Location", to}}}; }
};

/// Several tabs may log in at once, so each login has a cookie of its own.
std::string login_cookie_of(const std::string& state) { return "login_" + state.substr(0, 8); }

bool is_login_secret(const std::string& text) {
  return text.size() == kLoginSecretBytes && text == percent_encode(text);
}

/// All logins of a browser have one handle, even if they overlap, so that it has one session.
std::string handle_of_browser(const Site& site, const Request& request) {
  const std::string kept = site.cookie(request, "browser");
  return is_login_secret(kept) ? kept : random_name(kLoginSecretBytes);
}

/// Proxies refuse an answer with a long header, so a long address goes into a page.
Response lead_to(const std::string& address) {
  constexpr size_t kLocationBytesMax = 3300;
  if (address.size() <= kLocationBytesMax) return Site::redirect_to(address);
  std::string page =
      R"(<!doctype html><title>TarryMQ</title><meta http-equiv="refresh" content="0;url=)";
  for (const char c : address) page += c == '&' ? "&amp;" : c == '"' ? "&quot;" : std::string(1, c);
  return {200, "text/html; charset=utf-8", page + "\">", {{"Cache-Control", "no-store"}}};
}

bool is_sent_by_another_site(const Request& request) {
  return request.fetch_site == "cross-site" || request.fetch_site == "same-site";
}

Response show_login_offer(Context& context, const Request& request) {
  const PagesOffer offer = context.oauth == nullptr ? PagesOffer() : context.oauth->pages();
  const auto site = Site::of(context, request);
  if (!site) return Response::json(Json{{"enabled", false}});
  const std::string problem = base64url_decode(site->cookie(request, "problem")).value_or("");
  Response response = Response::json(Json{{"enabled", true},
                                          {"provider", offer.provider},
                                          {"url", site->url},
                                          {"passwords", offer.passwords},
                                          {"session", !site->cookie(request, "logout").empty()},
                                          {"problem", problem}});
  if (!problem.empty()) site->set(response, "problem");
  return response;
}

void send_to_provider(OAuth& oauth, const Site& site, const Request& request,
                      const Responder& responder) {
  std::string place = request.query_text("to"), prompt = request.query_text("prompt");
  if (request_target(place).size() > kPlaceBytesMax) place.clear();
  if (prompt != "none" && prompt != "login") prompt.clear();
  const BrowserLogin login{site.url + "/oauth/callback", random_name(kLoginSecretBytes),
                           random_name(kLoginSecretBytes), handle_of_browser(site, request),
                           !site.cookie(request, "resource").empty()};
  oauth.begin_login(login, prompt, [=](const std::string& page) {
    if (page.empty()) {
      return responder.send(
          site.back_to(place, "the provider is not available; tarrymqctl check_oauth says why"));
    }
    Response response = Site::redirect_to(page);
    std::string kept = login.state + login.verifier + base64url_encode(place);
    if (login.names_resource) kept += kResourceMark;
    site.set(response, login_cookie_of(login.state), kept, kLoginSeconds);
    site.set(response, "browser", login.handle, kPageSessionSecondsMax + kLoginSeconds);
    responder.send(std::move(response));
  });
}

std::string error_of_provider(const Request& request) {
  const std::string error = request.query_text("error");
  const std::string text = request.query_text("error_description");
  // These answer prompt=none.
  if (error.ends_with("_required"))
    return "the session has ended, and the provider asks for a new login";
  return "the provider refused the login: " + peer_text(error.empty() ? "it gave no code" : error) +
         (text.empty() ? "" : ": " + peer_text(text));
}

/// Some providers take the audience only from `resource`, and others refuse that parameter. So a
/// browser sends it once a login without it has brought a token for somebody else.
Response try_with_resource(const Site& site, const std::string& state, const std::string& place) {
  Response response = Site::redirect_to(site.url + "/oauth/authorize?to=" + percent_encode(place));
  site.set(response, login_cookie_of(state));
  site.set(response, "resource", "yes", kResourceSeconds);
  return response;
}

void take_back_from_provider(OAuth& oauth, LoginGuard& guard, const Site& site,
                             const Request& request, const Responder& responder) {
  const std::string state = request.query_text("state"), code = request.query_text("code");
  std::string kept = site.cookie(request, login_cookie_of(state));
  const bool names_resource = kept.ends_with(kResourceMark);
  if (names_resource) kept.pop_back();
  if (!is_login_secret(state) || kept.size() < 2 * kLoginSecretBytes ||
      CRYPTO_memcmp(kept.data(), state.data(), kLoginSecretBytes) != 0) {
    return responder.send(site.back_to(
        "", "this login did not begin in this browser within the last 5 minutes; try again"));
  }
  const std::string place = base64url_decode(kept.substr(2 * kLoginSecretBytes)).value_or("");
  const LoginOrigin from{request.peer_host, request.peer_loopback};
  const SteadyTime now = SystemClock().steady_now();
  const BrowserLogin login{site.url + "/oauth/callback", state,
                           kept.substr(kLoginSecretBytes, kLoginSecretBytes),
                           handle_of_browser(site, request), names_resource};
  const bool may_try_resource = !names_resource && oauth.pages().may_name_resource;
  const auto finish = [=, &guard, &oauth](const PageSession& session) {
    if (session.needs_resource && may_try_resource)
      return responder.send(try_with_resource(site, state, place));
    Response response = site.back_to(place, session.problem);
    site.set(response, login_cookie_of(state));
    site.set(response, "session", session.id, session.lifetime_s);
    site.set(response, "logout", session.id.empty() ? "" : login.handle,
             session.id.empty() ? 0 : kPageSessionSecondsMax);
    if (session.provider_refused) guard.failed(from, now);
    if (session.id.empty()) {
      log_for("oauth")->warn("login to the pages from {} refused: {}", from.address,
                             session.problem);
      if (names_resource) site.set(response, "resource");
      // The browser loses the cookies of its earlier session, and could no longer end that.
      return oauth.end_session(login.handle, "", [responder, response](const std::string&) {
        responder.send(response);
      });
    }
    responder.send(std::move(response));
  };
  if (code.empty() || code.size() > 8192) {
    return finish({.problem = error_of_provider(request),
                   .needs_resource = request.query_text("error") == "invalid_target"});
  }
  if (!guard.may_try(from, now))
    return finish({"the address is blocked for a while (login_failures_per_minute)"});
  oauth.finish_login(login, code, finish);
}

void log_out(OAuth& oauth, const Site& site, const Request& request, const Responder& responder) {
  if (is_sent_by_another_site(request))
    return responder.send(Response::forbidden("refused: the request comes from another site"));
  oauth.end_session(site.cookie(request, "logout"), site.url + "/", [=](const std::string& page) {
    Response response = lead_to(page);
    site.set(response, "session");
    site.set(response, "logout");
    responder.send(std::move(response));
  });
}

}  // namespace

std::string page_session_of(const Context& context, const Request& head) {
  if (head.cookies.empty() || head.segments.empty() || head.segments[0] != "api" ||
      is_sent_by_another_site(head))
    return {};
  const auto site = Site::of(context, head);
  return site ? site->cookie(head, "session") : "";
}

void add_page_login_routes(Router& router, Context& context, const HttpSettings& settings) {
  using Step = std::function<void(OAuth&, const Site&, const Request&, const Responder&)>;
  const Routes add{router, context, "", Access::anyone};
  const auto add_step = [&add](const char* path, const Step& step) {
    const auto serve = [step](Context& api, const std::shared_ptr<Request>& request,
                              const Responder& responder) {
      const auto site = Site::of(api, *request);
      site ? step(*api.oauth, *site, *request, responder) : responder.send(Response::not_found());
    };
    add(kGet, path, serve, "");
  };
  // It keeps strangers from sending the provider made-up codes through the broker.
  const auto guard = std::make_shared<LoginGuard>(settings.login_failures_per_minute);
  add(kGet, "/oauth/enabled", show_login_offer, "");
  add_step("/oauth/authorize", send_to_provider);
  add_step("/oauth/callback", [guard](OAuth& oauth, const auto&... rest) {
    take_back_from_provider(oauth, *guard, rest...);
  });
  add_step("/oauth/logout", log_out);
}

}  // namespace tarry::http
