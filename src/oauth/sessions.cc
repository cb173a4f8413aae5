#include "oauth/sessions.h"

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/text.h"

namespace tarry::oauth {
namespace {

constexpr size_t kSessionsMax = 1000, kSessionsOfUserMax = 20, kSessionBytesMax = 4 << 20;
constexpr size_t kWaitingRequestsMax = 64, kScopeBytesMax = 2000;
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

std::string login_scopes(const Config& config) {
  std::string scopes = "openid profile";
  for (const std::string& item : config.pages_scopes) {
    for (const std::string_view scope : items_of(item, " "))
      if (scope != "openid" && scope != "profile") add_listed(scopes, scope, " ");
  }
  return scopes;
}

std::string resource_of(const BrowserLogin& login, const Config& config) {
  return login.names_resource && config.pages.may_name_resource ? config.audience : "";
}

std::string nonce_of(const BrowserLogin& login) { return sha256_base64("nonce " + login.verifier); }

/// The ID token comes straight from the provider, so its signature would add nothing.
bool is_of_another_login(const Calls::Reply& reply, const BrowserLogin& login) {
  const Json claims = unverified_claims(text_of(member(reply.body, "id_token")));
  return claims.is_object() && text_at(claims, "nonce") != nonce_of(login);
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
    done(with_query(page, {{"response_type", "code"},
                           {"client_id", config.client_id},
                           {"redirect_uri", login.redirect_uri},
                           {"scope", login_scopes(config)},
                           {"audience", config.audience},
                           {"resource", resource_of(login, config)},
                           {"state", login.state},
                           {"nonce", nonce_of(login)},
                           {"code_challenge", sha256_base64(login.verifier)},
                           {"code_challenge_method", "S256"},
                           {"prompt", prompt}}));
  });
}

void Sessions::post(Calls& calls, const std::string& url, QueryPairs form,
                    const Calls::Done& done) {
  const Config& config = provider_.config();
  std::string headers;
  if (config.client_secret.empty() || provider_.endpoints().wants_secret_in_form) {
    form.emplace_back("client_id", config.client_id);
    form.emplace_back("client_secret", config.client_secret);
  } else {
    const auto pair = percent_encode(config.client_id) + ":" + percent_encode(config.client_secret);
    headers = "Authorization: Basic " + base64_encode(pair) + "\r\n";
  }
  calls.ask(config, url, done, form_text(form), headers);
}

void Sessions::take_tokens(const Calls::Reply& reply, const Shared& session,
                           const std::string& secret, const OAuth::Done<TokenCheck>& done) {
  const Config& config = provider_.config();
  if (reply.status / 100 == 4 && reply.status != 429 && reply.body.contains("error")) {
    session->has_other_audience = text_at(reply.body, "error") == "invalid_target";
    return done(refusal(refusal_text(reply.body, secret, config)));
  }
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
  session->has_other_audience = !is_for_this_broker(unverified_claims(token), config);
  provider_.verify(token, Bearer::pages, [=, this](TokenCheck check) {
    if (!check.grant) return done(std::move(check));
    if (!session->user.empty() &&
        (session->user != check.grant->user || session->subject != check.grant->subject))
      return done(refusal("the provider has given the token of another user"));
    const uint64_t now = now_ms(), expires = check.grant->expires_ms;
    if (expires <= now) return done(refusal("the new token has expired; compare the clocks"));
    session->user = check.grant->user;
    session->subject = check.grant->subject;
    if (!check.grant->may_use_api()) return done(refusal(lacks_tag(check)));
    session->access_token = token;
    session->expires_ms = expires;
    session->renew_at_ms = expires - std::min((expires - now) / 2, kRenewAheadMs);
    done(std::move(check));
  });
}

void Sessions::finish_login(const BrowserLogin& login, const std::string& code,
                            const OAuth::Done<PageSession>& done) {
  const auto session = std::make_shared<Session>();
  session->issuer = provider_.config().issuer;
  session->resource = resource_of(login, provider_.config());
  const auto checked = [=, this](const TokenCheck& check) {
    if (!check.grant) {
      const bool is_refused = check.fault == TokenCheck::Fault::invalid && session->user.empty();
      return done({check.problem, is_refused, is_refused && session->has_other_audience});
    }
    const std::string id = random_name(43);
    uint64_t seconds = kPageSessionSecondsMax;
    session->key = sha256_base64(id);
    session->handle = login.handle;
    session->ends_at = clock_.steady_now().plus_ms(static_cast<int64_t>(seconds * 1000));
    if (const uint64_t end = session->expires_ms; session->refresh_token.empty())
      seconds = std::min(seconds, (end - std::min(now_ms(), end)) / 1000);
    // Its refresh token is not revoked, since a provider may then end the new one too.
    remove(login.handle);
    make_room(*session);
    sessions_[session->key] = session;
    log_for("oauth")->info("user {} has logged in to the pages", in_quotes(session->user));
    done({.id = id, .lifetime_s = seconds});
  };
  const QueryPairs form{{"grant_type", "authorization_code"},
                        {"code", code},
                        {"redirect_uri", login.redirect_uri},
                        {"code_verifier", login.verifier},
                        {"resource", session->resource}};
  post(logins_, provider_.endpoints().token, form, [=, this](const Calls::Reply& reply) {
    if (is_of_another_login(reply, login))
      return checked(refusal("the provider's ID token does not have the nonce of this login"));
    // A renewal may ask only for what was granted (RFC 6749, 6).
    session->scopes = text_at(reply.body, "scope");
    if (session->scopes.empty() || session->scopes.size() > kScopeBytesMax)
      session->scopes = login_scopes(provider_.config());
    take_tokens(reply, session, code, checked);
  });
}

Sessions::Shared Sessions::remove(const std::string& handle) {
  const auto found = std::ranges::find_if(
      sessions_, [&handle](const auto& entry) { return entry.second->handle == handle; });
  return found == sessions_.end() ? nullptr : sessions_.extract(found).mapped();
}

/// Keeps the newest sessions.
void Sessions::make_room(const Session& added) {
  std::multimap<SteadyTime, Shared, std::greater<>> newest_first;
  for (const auto& [key, session] : sessions_) newest_first.emplace(session->ends_at, session);
  size_t count = 1, of_user = 1, bytes = added.bytes();
  for (const auto& [ends_at, session] : newest_first) {
    if (ends_at <= clock_.steady_now() ||
        (session->subject == added.subject && ++of_user > kSessionsOfUserMax) ||
        ++count > kSessionsMax || (bytes += session->bytes()) > kSessionBytesMax)
      sessions_.erase(session->key);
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
  if (now < session->expires_ms)
    return provider_.verify(session->access_token, Bearer::pages, done);
  if (!can_renew) return done(refusal("the token has expired"));
  if (!session->is_renewing || session->waiting.size() == kWaitingRequestsMax)
    return done(not_renewed());
  session->waiting.push_back(done);
}

void Sessions::renew(const Shared& session) {
  session->is_renewing = true;
  const QueryPairs form{{"grant_type", "refresh_token"},
                        {"refresh_token", session->refresh_token},
                        {"scope", session->scopes},
                        {"resource", session->resource}};
  post(renewals_, provider_.endpoints().token, form, [=, this](const Calls::Reply& reply) {
    // The provider has granted fewer scopes without saying so.
    if (text_at(reply.body, "error") == "invalid_scope" && sessions_.contains(session->key) &&
        !std::exchange(session->scopes, "").empty())
      return renew(session);
    take_tokens(reply, session, std::string(session->refresh_token),
                [=, this](TokenCheck check) { finish_renewal(session, std::move(check)); });
  });
}

void Sessions::finish_renewal(const Shared& session, TokenCheck check) {
  session->is_renewing = false;
  if (!check.grant) {
    log_for("oauth")->info("the session of user {} was not renewed: {}", in_quotes(session->user),
                           check.problem);
  }
  if (!sessions_.contains(session->key)) {
    if (session->is_logged_out) revoke(*session);
    check = refusal("the session has ended");
  } else if (check.fault == TokenCheck::Fault::unavailable) {
    session->renew_at_ms = now_ms() + kRenewPauseMs;
    check = not_renewed();
  } else if (!check.grant) {
    sessions_.erase(session->key);
  }
  for (const auto& done : std::exchange(session->waiting, {})) done(check);
}

/// Only the broker had the token, so a failure does little harm, and nobody waits for the answer.
void Sessions::revoke(const Session& session) {
  const std::string& url = provider_.endpoints().revocation;
  if (url.empty() || session.refresh_token.empty() || session.issuer != provider_.config().issuer)
    return;
  post(logins_, url, {{"token", session.refresh_token}, {"token_type_hint", "refresh_token"}},
       [user = session.user](const Calls::Reply& reply) {
         if (reply.status / 100 == 2) return;
         log_for("oauth")->info("the refresh token of user {} was not revoked: {}", in_quotes(user),
                                reply.problem);
       });
}

void Sessions::end(const std::string& handle, const std::string& back_to,
                   const OAuth::Done<std::string>& done) {
  constexpr size_t kHintBytesMax = 7500;  // Servers refuse an address above 8 KiB.
  const Shared ended = remove(handle);
  std::string hint = ended ? ended->id_token : "";
  if (ended) {
    ended->is_logged_out = true;
    if (!ended->is_renewing) revoke(*ended);
  }
  if (back_to.empty()) return done(back_to);
  // It stays in the browser's history, so it must be of no use for a login here.
  const auto grant = provider_.check(hint, Bearer::client).grant;
  if (hint.size() > kHintBytesMax || (grant && !grant->scopes().empty())) hint.clear();
  provider_.probe([=, this](bool answers) {
    const std::string& page = provider_.endpoints().end_session;
    if (!answers || page.empty()) return done(back_to);
    done(with_query(page, {{"client_id", provider_.config().client_id},
                           {"id_token_hint", hint},
                           {"post_logout_redirect_uri", back_to},
                           {"logout_uri", back_to}}));  // Cognito knows only this name.
  });
}

}  // namespace tarry::oauth
