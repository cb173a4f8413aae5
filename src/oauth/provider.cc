#include "oauth/provider.h"

#include <charconv>

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/text.h"

namespace tarry::oauth {
namespace {

constexpr int64_t kWaitMs = 5'000, kUnknownKeyEveryMs = 30'000, kProbeEveryMs = 2'000;
constexpr int64_t kPauseMsMin = 1'000, kPauseMsMax = 60'000;
constexpr size_t kWaitingBytesMax = 4 << 20, kWaiterBytes = 1 << 10;
constexpr const char* kStillComing = "the provider has not answered yet";

}  // namespace

Result<Endpoints, std::string> Endpoints::read(const Json& document, const Config& config) {
  if (const std::string issuer = text_at(document, "issuer"); !config.is_issuer(issuer)) {
    return "it names the issuer " + in_quotes(issuer) + ", but oauth_issuer is " +
           in_quotes(config.issuer);
  }
  const auto address = [&document](const char* name) {
    const std::string text = text_at(document, name);
    return parse_safe_url(text) ? text : "";
  };
  const Json& methods = member(document, "token_endpoint_auth_methods_supported");
  Endpoints found{
      has_text(methods, "client_secret_post") && !has_text(methods, "client_secret_basic"),
      address("jwks_uri"),
      address("authorization_endpoint"),
      address("token_endpoint"),
      address("end_session_endpoint"),
      address("revocation_endpoint")};
  if (found.keys.empty() && config.discovers_keys())
    return "its jwks_uri " + in_quotes(text_at(document, "jwks_uri")) + " is not an https URL";
  return found;
}

int64_t lifetime_ms_of(std::string_view cache_control) {
  constexpr std::string_view kName = "max-age=";
  int64_t seconds = 0;
  for (const std::string_view part : items_of(cache_control, ",")) {
    if (in_lower_case(part).starts_with(kName))
      std::from_chars(part.data() + kName.size(), part.data() + part.size(), seconds);
  }
  return (seconds > 0 ? std::min<int64_t>(seconds, 86'400) : 3600) * 1000;
}

void Provider::configure(std::shared_ptr<const Config> config) {
  const bool is_same = config->issuer == config_->issuer;
  config_ = std::move(config);
  is_outdated_ = false;
  if (!is_same) endpoints_ = {};
  set_keys(is_same && config_->fetches_keys() ? fetched_keys_ : Keys());
  calls_.cancel();
  for (Document* document : {&discovery_, &key_set_}) {
    document->refresh.cancel();
    document->is_coming = false;
    document->problem.clear();
    document->pause_ms = 0;
  }
  if (const OAuthStep rights = describe_rights(*config_);
      rights.is_warning && config_->takes_tokens)
    log_for("oauth")->warn("{}", rights.text);
  fetch_keys();
  fetch_discovery();
}

void Provider::fetch_discovery() {
  if (!config_->needs_discovery() || std::exchange(discovery_.is_coming, true)) return;
  calls_.ask(*config_, discovery_url(), [this](const Calls::Reply& reply) {
    const bool keys_wait = config_->fetches_keys() && keys_url().empty();
    auto read = reply.problem.empty() ? Endpoints::read(reply.body, *config_) : reply.problem;
    std::string problem = read ? "" : discovery_url() + ": " + read.error();
    if (reply.status == 401 || reply.status == 403)
      problem +=
          ", and the broker has no login there; open it to everybody, or set oauth_key_files";
    if (read) endpoints_ = std::move(*read);
    if (keys_wait) {
      key_set_.is_coming = false;
      key_set_.problem = problem;
      read ? fetch_keys() : wake(key_set_);
    }
    finish(discovery_, problem, "");
  });
}

void Provider::fetch_keys() {
  if (!config_->fetches_keys() || std::exchange(key_set_.is_coming, true)) return;
  const std::string url = keys_url();
  if (url.empty()) return fetch_discovery();
  calls_.ask(*config_, url, [this, url](const Calls::Reply& reply) {
    auto read = reply.problem.empty() ? read_key_set(reply.body) : reply.problem;
    // The provider has withdrawn what a valid list lacks, whether or not the rest is of use.
    if (reply.problem.empty() && is_key_set(reply.body)) set_keys(read ? std::move(*read) : Keys());
    if (!read && config_->discovers_keys()) fetch_discovery();  // They may have moved.
    finish(key_set_, read ? "" : url + ": " + read.error(), reply.cache_control);
  });
}

void Provider::finish(Document& document, const std::string& problem,
                      std::string_view cache_control) {
  const bool failed = !problem.empty();
  if (failed && problem != document.problem) {
    log_for("oauth")->warn("cannot get the provider's {} from {}; {}, and the broker keeps trying",
                           document.name, problem,
                           keys_.empty() ? "tokens are refused" : "the known keys stay valid");
  } else if (problem != document.problem) {
    log_for("oauth")->info("got the provider's {}", document.name);
  }
  document.problem = problem;
  document.is_coming = false;
  document.pause_ms = failed ? std::clamp(2 * document.pause_ms, kPauseMsMin, kPauseMsMax) : 0;
  document.refresh.set(
      failed ? document.pause_ms : lifetime_ms_of(cache_control),
      [this, &document] { &document == &key_set_ ? fetch_keys() : fetch_discovery(); });
  wake(document);
}

bool Provider::may_demand(Document& document, int64_t every_ms) {
  const SteadyTime now = clock_.steady_now();
  if (document.is_coming || now < document.next_demand) return false;
  document.next_demand = now.plus_ms(every_ms);
  return true;
}

void Provider::await(Document& document, size_t bytes, std::function<void()> then) {
  bytes += kWaiterBytes;
  if (!document.is_coming || document.waiting_bytes + bytes > kWaitingBytesMax) return then();
  document.waiting_bytes += bytes;
  const auto waiter = document.waiters.insert(document.waiters.end(),
                                              Waiter{LoopTimer(loop_), bytes, std::move(then)});
  waiter->deadline.set(kWaitMs, [&document, waiter] {
    const auto go_on = std::move(waiter->then);
    document.waiting_bytes -= waiter->bytes;
    document.waiters.erase(waiter);
    go_on();
  });
}

void Provider::wake(Document& document) {
  document.waiting_bytes = 0;
  for (const Waiter& waiter : std::exchange(document.waiters, {})) waiter.then();
}

void Provider::set_keys(Keys fetched) {
  const std::string before = key_names();
  keys_ = fetched_keys_ = std::move(fetched);
  keys_.insert(keys_.end(), config_->file_keys.begin(), config_->file_keys.end());
  if (!keys_.empty() && key_names() != before)
    log_for("oauth")->info("tokens of {} may have the keys {}", config_->issuer, key_names());
}

std::string Provider::key_names() const {
  std::string names;
  for (const Key& key : keys_) add_listed(names, in_quotes(key.id()));
  return printable(names, 500);
}

TokenCheck Provider::check(const std::string& token, Bearer bearer) const {
  if (!config_->takes_tokens) return refusal("the broker no longer takes tokens");
  return check_token(token, *config_, keys_, clock_.system_now().floor_ms(), bearer);
}

void Provider::verify(std::string token, Bearer bearer, OAuth::Done<TokenCheck> done) {
  TokenCheck first = check(token, bearer);
  if (first.fault != TokenCheck::Fault::unknown_key) return done(std::move(first));
  if (may_demand(key_set_, kUnknownKeyEveryMs)) fetch_keys();
  const bool is_too_soon = config_->fetches_keys() && !key_set_.is_coming;
  const auto explain = [this, is_too_soon, done = std::move(done)](TokenCheck outcome) {
    if (outcome.fault != TokenCheck::Fault::unknown_key) return done(std::move(outcome));
    const std::string trouble = key_set_.is_coming ? kStillComing : key_set_.problem;
    outcome.problem += trouble.empty() ? "; the known keys are " + key_names()
                                       : ", and the keys cannot be fetched: " + trouble;
    // Without the provider's present keys, the token may well be good.
    const bool is_certain = trouble.empty() && !is_too_soon;
    outcome.fault = is_certain ? TokenCheck::Fault::invalid : TokenCheck::Fault::unavailable;
    done(std::move(outcome));
  };
  if (!key_set_.is_coming) return explain(std::move(first));
  const size_t bytes = token.size();
  await(key_set_, bytes,
        [this, token = std::move(token), bearer, explain] { explain(check(token, bearer)); });
}

void Provider::probe(OAuth::Done<bool> done) {
  if (may_demand(discovery_, kProbeEveryMs)) fetch_discovery();
  await(discovery_, kWaiterBytes, [this, done = std::move(done)] {
    done(!discovery_.is_coming && discovery_.problem.empty());
  });
}

void Provider::diagnose(bool anew, OAuth::Done<std::vector<OAuthStep>> done) {
  if (anew) fetch_keys(), fetch_discovery();
  await(discovery_, 0, [this, done = std::move(done)] {
    if (discovery_.is_coming) return done(steps());
    await(key_set_, 0, [this, done] { done(steps()); });
  });
}

std::vector<OAuthStep> Provider::steps() const {
  const Config& config = *config_;
  std::vector<OAuthStep> all;
  if (is_outdated_)
    all.push_back({"reload", false,
                   "the last SIGHUP failed, so the earlier settings apply; the log says why"});
  all.push_back({"settings", true,
                 "issuer " + in_quotes(config.issuer) + ", audience " +
                     (config.verify_aud ? in_quotes(config.expected_audience()) : "not checked") +
                     ", scope prefix " + in_quotes(config.scope_prefix)});
  all.push_back(describe_rights(config));
  const auto add = [&](const char* name, const Document& document, const std::string& url) {
    const std::string problem = document.is_coming ? url + ": " + kStillComing : document.problem;
    all.push_back({name, problem.empty(), problem.empty() ? url : problem});
  };
  if (config.needs_discovery()) add("discovery", discovery_, discovery_url());
  if (config.fetches_keys() && keys_url().empty()) return all;
  add("keys", key_set_, config.fetches_keys() ? keys_url() : "oauth_key_files");
  if (!keys_.empty()) all.back().text += "; the known keys are " + key_names();
  std::string uris;
  for (const PagesAddress& one : config.pages.addresses)
    add_listed(uris, one.url + "/oauth/callback");
  if (uris.empty()) {
    all.push_back({"pages", true, "no button, because oauth_client_id is not set"});
  } else if (endpoints_.authorization.empty() || endpoints_.token.empty()) {
    all.push_back({"pages", false, "no https authorization_endpoint and token_endpoint are known"});
  } else {
    all.push_back({"pages", true,
                   "the provider must let the client " + in_quotes(config.client_id) +
                       " redirect to " + uris});
  }
  return all;
}

}  // namespace tarry::oauth
