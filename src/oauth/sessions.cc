#include "oauth/sessions.h"

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/random.h"

namespace tarry::oauth {
namespace {

constexpr size_t kSessionsMax = 1000, kSessionsOfUserMax = 20, kSessionBytesMax = 4 << 20;
constexpr size_t kWaitingRequestsMax = 64;
constexpr uint64_t kRenewAheadMs = 60'000, kRenewPauseMs = 2'000;

/// Leaves out the empty values.
std::string form_text(const QueryPairs& pairs) {
  std::string text;
  for (const auto& [name, value] : pairs) {
    if (!value.empty()) add_listed(text, name + "=" + percent_encode(value), "&");
  }
  return text;
}

std::string with_query(const std::string& url, const QueryPairs& pairs) {
  return url + (url.find('?') == std::string::npos ? "?" : "&") + form_text(pairs);
}

/// Some providers repeat in their error what they were sent.
std::string refusal_text(const Json& body, const std::string& secret, const Config& config) {
  std::string text;
  for (const char* name : {"error", "error_description"}) {
    const std::string part = text_at(body, name);
    const auto has = [&part](const std::string& hidden) {
      const std::string start = hidden.substr(0, 12);
      return !start.empty() && (part.find(start) != std::string::npos ||
                                part.find(percent_encode(start)) != std::string::npos);
    };
    if (!part.empty() && !has(secret) && !has(config.client_secret) && !has("eyJ"))
      add_listed(text, peer_text(part), ": ");
  }
  return "the provider refused to give a token (" + text + ")";
}

std::string lacks_tag(const TokenCheck& check) {
  std::string scopes, ignored;
  for (const std::string& scope : check.grant->scopes()) add_listed(scopes, scope);
  for (const std::string& line : check.ignored) add_listed(ignored, line, "; ");
  return "user " + in_quotes(check.grant->user) +
         " needs a tag, such as tag:management, to use these pages. The token grants " +
         (scopes.empty() ? "nothing" : printable(scopes, 500)) +
         (ignored.empty() ? "" : ". These do not count: " + ignored);
}

TokenCheck not_renewed() {
  return refusal("the token has expired, and the provider cannot renew it now",
                 TokenCheck::Fault::unavailable);
}

}  // namespace

void Sessions::begin_login(const BrowserLogin& login, const std::string& prompt,
                           const OAuth::Done<std::string>& done) {
  // A browser that is sent to a provider that is down would not come back to the password fields.
  provider_.probe([=, this](bool answers) {
    const Config& config = provider_.config();
    const std::string& page = provider_.endpoints().authorization;
    if (!answers || page.empty()) return done("");
    std::string scopes = "openid profile";
    for (const std::string& item : config.pages_scopes) {
      for (const std::string_view scope : parts_of(item, " "))
        if (scope != "openid" && scope != "profile") add_listed(scopes, scope, " ");
    }
    done(with_query(page, {{"response_type", "code"},
                           {"client_id", config.client_id},
                           {"redirect_uri", login.redirect_uri},
                           {"scope", scopes},
                           {"audience", config.audience},
                           {"state", login.state},
                           {"code_challenge", sha256_base64(login.verifier)},
                           {"code_challenge_method", "S256"},
                           {"prompt", prompt}}));
  });
}

void Sessions::fetch_tokens(Calls& calls, const Shared& session, QueryPairs form,
                            const std::string& secret, const OAuth::Done<TokenCheck>& done) {
  const Config& config = provider_.config();
  std::string headers;
  if (config.client_secret.empty() || provider_.endpoints().wants_secret_in_form) {
    form.emplace_back("client_id", config.client_id);
    form.emplace_back("client_secret", config.client_secret);
  } else {
    const auto pair = percent_encode(config.client_id) + ":" + percent_encode(config.client_secret);
    headers = "Authorization: Basic " + base64_encode(pair) + "\r\n";
  }
  const auto answered = [=, this](const Calls::Reply& reply) {
    if (reply.status / 100 == 4 && reply.status != 429 && reply.body.contains("error"))
      return done(refusal(refusal_text(reply.body, secret, provider_.config())));
    const std::string token = text_at(reply.body, "access_token");
    if (!reply.problem.empty() || token.empty()) {
      return done(refusal("the provider's token endpoint failed: " +
                              (reply.problem.empty() ? "it gave no access_token" : reply.problem),
                          TokenCheck::Fault::unavailable));
    }
    // The old refresh token may be used up, whatever becomes of the access token.
    for (const auto& [name, kept] :
         {std::pair{"refresh_token", &session->refresh_token}, {"id_token", &session->id_token}}) {
      const std::string text = text_at(reply.body, name);
      if (!text.empty() && text.size() <= kTokenBytesMax) *kept = text;
    }
    provider_.verify(token, [=, this](TokenCheck check) {
      if (!check.grant) return done(std::move(check));
      if (!session->user.empty() && session->user != check.grant->user)
        return done(refusal("the provider has given the token of another user"));
      const uint64_t now = now_ms(), expires = check.grant->expires_ms;
      if (expires <= now) return done(refusal("the new token has expired; compare the clocks"));
      session->user = check.grant->user;
      if (!check.grant->may_use_api()) return done(refusal(lacks_tag(check)));
      session->access_token = token;
      session->expires_ms = expires;
      session->renew_at_ms = expires - std::min((expires - now) / 2, kRenewAheadMs);
      done(std::move(check));
    });
  };
  calls.ask(config, provider_.endpoints().token, answered, form_text(form), headers);
}

void Sessions::finish_login(const BrowserLogin& login, const std::string& code,
                            const OAuth::Done<PageSession>& done) {
  const auto session = std::make_shared<Session>();
  const QueryPairs form{{"grant_type", "authorization_code"},
                        {"code", code},
                        {"redirect_uri", login.redirect_uri},
                        {"code_verifier", login.verifier}};
  fetch_tokens(logins_, session, form, code, [=, this](const TokenCheck& check) {
    if (!check.grant)
      return done(
          {check.problem, check.fault == TokenCheck::Fault::invalid && session->user.empty()});
    const std::string id = random_name(43);
    uint64_t seconds = kPageSessionSecondsMax;
    session->handle = sha256_base64(id);
    session->ends_at = clock_.steady_now().plus_ms(static_cast<int64_t>(seconds * 1000));
    if (const uint64_t end = session->expires_ms; session->refresh_token.empty())
      seconds = std::min(seconds, (end - std::min(now_ms(), end)) / 1000);
    make_room(*session);
    sessions_[session->handle] = session;
    log_for("oauth")->info("user {} has logged in to the pages", in_quotes(session->user));
    done({.id = id, .handle = session->handle, .lifetime_s = seconds});
  });
}

/// Keeps the newest sessions.
void Sessions::make_room(const Session& added) {
  std::multimap<SteadyTime, Shared, std::greater<>> newest_first;
  for (const auto& [handle, session] : sessions_) newest_first.emplace(session->ends_at, session);
  size_t count = 1, of_user = 1, bytes = added.bytes();
  for (const auto& [ends_at, session] : newest_first) {
    if (ends_at <= clock_.steady_now() ||
        (session->user == added.user && ++of_user > kSessionsOfUserMax) || ++count > kSessionsMax ||
        (bytes += session->bytes()) > kSessionBytesMax)
      sessions_.erase(session->handle);
  }
}

void Sessions::check(const std::string& id, const OAuth::Done<TokenCheck>& done) {
  const auto found = sessions_.find(sha256_base64(id));
  if (found == sessions_.end() || found->second->ends_at <= clock_.steady_now())
    return done(refusal("the session has ended"));
  const Shared session = found->second;
  const bool can_renew = !session->refresh_token.empty();
  const uint64_t now = now_ms();
  if (can_renew && !session->is_renewing && now >= session->renew_at_ms) renew(session);
  if (now < session->expires_ms) return provider_.verify(session->access_token, done);
  if (!can_renew) return done(refusal("the token has expired"));
  if (!session->is_renewing || session->waiting.size() == kWaitingRequestsMax)
    return done(not_renewed());
  session->waiting.push_back(done);
}

void Sessions::renew(const Shared& session) {
  session->is_renewing = true;
  const QueryPairs form{{"grant_type", "refresh_token"}, {"refresh_token", session->refresh_token}};
  fetch_tokens(renewals_, session, form, session->refresh_token, [=, this](TokenCheck check) {
    session->is_renewing = false;
    if (!check.grant) {
      log_for("oauth")->info("the session of user {} was not renewed: {}", in_quotes(session->user),
                             check.problem);
    }
    if (!sessions_.contains(session->handle)) {
      check = refusal("the session has ended");
    } else if (check.fault == TokenCheck::Fault::unavailable) {
      session->renew_at_ms = now_ms() + kRenewPauseMs;
      check = not_renewed();
    } else if (!check.grant) {
      sessions_.erase(session->handle);
    }
    for (const auto& done : std::exchange(session->waiting, {})) done(check);
  });
}

void Sessions::end(const std::string& handle, const std::string& back_to,
                   const OAuth::Done<std::string>& done) {
  constexpr size_t kHintBytesMax = 3000;  // Proxies refuse an answer with a long header.
  const auto ended = sessions_.extract(handle);
  std::string hint = ended ? ended.mapped()->id_token : "";
  // It stays in the browser's history, so it must be of no use for a login here.
  const auto grant = provider_.check(hint).grant;
  if (hint.size() > kHintBytesMax || (grant && !grant->scopes().empty())) hint.clear();
  provider_.probe([=, this](bool answers) {
    const std::string& page = provider_.endpoints().end_session;
    if (!answers || page.empty()) return done(back_to);
    done(with_query(page, {{"client_id", provider_.config().client_id},
                           {"id_token_hint", hint},
                           {"post_logout_redirect_uri", back_to}}));
  });
}

}  // namespace tarry::oauth
