#include "oauth/token.h"

#include <set>

#include "tarrymq/runtime/base64.h"
#include "tarrymq/runtime/connection_memory.h"

namespace tarry::oauth {
namespace {

constexpr size_t kScopesMax = 200, kPatternBytesMax = 32 << 10, kUserBytesMax = 255;
constexpr size_t kIgnoredMax = 20;

/// Each connection keeps its grant, so the large ones share a part of the memory limit.
constexpr size_t kSmallGrantBytes = 8 << 10;
constinit MemoryPool large_grants;
struct CountedGrant : TokenGrant {
  MemoryClaim claim{large_grants};
};

/// Gathers the scopes of a token from all their places.
class ScopeReader {
 public:
  ScopeReader(const Json& claims, const Config& config) : claims_(claims), config_(config) {
    follow(claims, "scope");
    follow(claims, "authorization.permissions.scopes");
    follow(claims, "resource_access." + config.resource_server_id + ".roles");
    for (const std::string& path : config.additional_scopes_keys) follow(claims, path);
    note_unread_claims();
  }

  bool has_too_many() const {
    return grant.tags.size() + grant.permissions.size() > kScopesMax || bytes_ > kPatternBytesMax;
  }
  size_t memory_bytes() const {
    return grant.permissions.capacity() * sizeof(TokenGrant::Permission) +
           sizeof(char16_t) * bytes_;
  }

  CountedGrant grant;
  std::vector<std::string> ignored;

 private:
  /// These are the places in which the usual providers put roles.
  void note_unread_claims() {
    const auto note = [this](const std::string& path) {
      if (ignored.size() < 2 * kIgnoredMax &&
          std::ranges::count(config_.additional_scopes_keys, path) == 0)
        ignored.push_back("the claim " + in_quotes(path) +
                          ": it is not in oauth_additional_scopes_keys");
    };
    for (const auto& claim : claims_.items()) {
      const std::string& name = claim.key();
      if (name.ends_with("roles") || name.ends_with("groups") || name == "scp" ||
          name == "permissions")
        note(name);
      if (claim.value().contains("roles")) note(name + ".roles");
    }
    for (const auto& client : member(claims_, "resource_access").items()) {
      if (client.key() != config_.resource_server_id && client.key() != "account")
        note("resource_access." + client.key() + ".roles");
    }
    if (member(claims_, "_claim_names").contains("groups"))
      ignored.emplace_back("the groups: the provider has left them out, as too many; use roles");
  }

  /// A name may have dots itself, as in https://example.com/roles.
  void follow(const Json& object, std::string_view path) {
    take(member(object, path));
    for (size_t dot = 0; (dot = path.find('.', dot + 1)) != std::string_view::npos;) {
      const Json& inner = member(object, path.substr(0, dot));
      if (inner.is_object()) follow(inner, path.substr(dot + 1));
      if (!inner.is_array()) continue;
      for (const Json& one : inner) follow(one, path.substr(dot + 1));
    }
  }

  void take(const Json& value) {
    // An object has the scopes of each server under its id, where they need no prefix.
    const bool by_server = value.is_object();
    const Json& own = by_server ? member(value, config_.resource_server_id) : value;
    if (own.is_array() || config_.scopes_of_alias.contains(text_of(own))) {
      for (const Json& one : own) take_word(text_of(one), by_server);
    } else {
      for (const std::string_view word : parts_of(text_of(own), " ")) take_word(word, by_server);
    }
  }

  void take_word(std::string_view word, bool needs_no_prefix) {
    const std::string& prefix = config_.scope_prefix;
    const auto alias = config_.scopes_of_alias.find(word);
    std::string why = "it is no alias, and does not begin with " + in_quotes(prefix);
    if (word.starts_with(prefix))
      why = add(word.substr(prefix.size()));
    else if (needs_no_prefix)
      why = add(word);
    constexpr std::string_view kUsual[] = {"", "openid", "profile", "email", "offline_access"};
    if (alias != config_.scopes_of_alias.end()) {
      for (const std::string& scope : alias->second) add(scope);
    } else if (!why.empty() && ignored.size() < kIgnoredMax &&
               std::ranges::count(kUsual, word) == 0) {
      ignored.push_back(in_quotes(word) + ": " + why);
    }
  }

  /// Returns "" or why the scope grants nothing.
  const char* add(std::string_view scope) {
    if (has_too_many() || !seen_.insert(scope).second) return "";
    const auto claim = [this](std::string_view name) { return text_of(member(claims_, name)); };
    if (const char* why = grant.add(scope, claim)) return why;
    if (scope.starts_with("tag:")) return "";
    const TokenGrant::Permission& added = grant.permissions.back();
    bytes_ += added.vhost.size() + added.name.size() + (added.key ? added.key->size() : 0);
    return "";
  }

  const Json& claims_;
  const Config& config_;
  std::set<std::string_view> seen_;
  size_t bytes_ = 0;
};

/// Returns "" if the token says that it is from our provider and for this broker.
std::string wrong_parties(const Json& claims, const Config& config) {
  if (const std::string issuer = text_at(claims, "iss"); !config.is_issuer(issuer)) {
    return "its issuer (iss) is " + (issuer.empty() ? "missing" : in_quotes(issuer)) +
           ", but oauth_issuer is " + in_quotes(config.issuer);
  }
  const Json& audience = member(claims, "aud");
  if (!config.verify_aud || has_text(audience, config.expected_audience())) return {};
  std::string names;
  for (const Json& one : audience) add_listed(names, in_quotes(text_of(one)));
  return "its audience (aud) is " + (names.empty() ? "missing" : peer_text(names)) + ", but " +
         (config.audience.empty() ? "oauth_resource_server_id" : "oauth_audience") + " is " +
         in_quotes(config.expected_audience()) +
         "; use an access token, and have the provider put that audience into it";
}

uint64_t milliseconds_of(const Json& seconds) {
  constexpr double kYear2200 = 7'258'118'400;
  return static_cast<uint64_t>(std::clamp(seconds.get<double>(), 0.0, kYear2200) * 1000);
}

std::string not_yet_valid(const Json& claims, uint64_t now_ms, uint64_t grace_ms) {
  for (const std::string name : {"nbf", "iat"}) {
    const Json& time = member(claims, name);
    if (time.is_null()) continue;
    if (!time.is_number()) return "its time " + name + " is not a number";
    if (const uint64_t ms = milliseconds_of(time); ms > now_ms + grace_ms) {
      return "its time " + name + " is " + std::to_string((ms - now_ms) / 1000) +
             " s in the future; compare the clocks (oauth_clock_skew_s)";
    }
  }
  return {};
}

/// Keys of different types may have the same id.
const Key* find_key(const Keys& keys, const std::string& id, const std::string& algorithm) {
  if (keys.size() == 1 && (id.empty() || keys[0].id().empty())) return keys.data();
  const Key* found = nullptr;
  for (const Key& key : keys) {
    if (!id.empty() && key.id() == id && (found == nullptr || key.fits(algorithm))) found = &key;
  }
  return found;
}

TokenCheck check_signature(std::string_view token, const Json& header, const Config& config,
                           const Keys& keys) {
  const std::string algorithm = text_at(header, "alg"), id = text_at(header, "kid");
  if (std::ranges::count(config.algorithms, algorithm) == 0) {
    std::string allowed;
    for (const std::string& one : config.algorithms) add_listed(allowed, one);
    return refusal("its algorithm (alg) is " + in_quotes(algorithm) +
                   ", but oauth_algorithms allows only " + allowed);
  }
  if (header.contains("crit")) return refusal("its header demands an extension (crit)");
  const Key* key = find_key(keys, id, algorithm);
  if (key == nullptr && id.empty() && !keys.empty())
    return refusal("it names no key (kid), and the provider has several");
  if (key == nullptr)
    return refusal("its key (kid) " + in_quotes(id) + " is unknown",
                   TokenCheck::Fault::unknown_key);
  if (!key->fits(algorithm))
    return refusal("its algorithm " + algorithm + " does not fit the key " + in_quotes(key->id()));
  if (key->has_signed(token)) return {};
  // A provider that does not name its key may have replaced it.
  const bool is_named = !id.empty() && id == key->id();
  return refusal("its signature is wrong for the key " + in_quotes(key->id()),
                 is_named ? TokenCheck::Fault::invalid : TokenCheck::Fault::unknown_key);
}

}  // namespace

TokenCheck check_token(std::string_view token, const Config& config, const Keys& keys,
                       uint64_t now_ms) {
  if (token.size() > kTokenBytesMax) {
    return refusal("the token has " + std::to_string(token.size()) + " bytes, and the limit is " +
                   std::to_string(kTokenBytesMax));
  }
  if (token_in(token).empty()) {
    return refusal(
        "the token is not a signed JWT, which begins with 'ey' and has three parts; a provider "
        "often gives an opaque token if it is not asked for an audience");
  }
  const auto is_fit = [](unsigned char c) {
    return std::isalnum(c) != 0 || c == '-' || c == '_' || c == '.';
  };
  if (!std::ranges::all_of(token, is_fit))
    return refusal("the token is malformed: it has a line break or another stray character");
  const auto part_at = [token](size_t begin) {
    const std::string_view part = token.substr(begin, token.find('.', begin) - begin);
    return parse_object(base64url_decode(part).value_or(""));
  };
  const Json header = part_at(0), claims = part_at(token.find('.') + 1);
  if (header.is_null() || claims.is_null())
    return refusal("the token is malformed: its header or its claims are not a JSON object");
  TokenCheck check = check_signature(token, header, config, keys);
  if (check.problem.empty()) return check_claims(claims, config, now_ms);
  check.problem.insert(0, "the token cannot be verified: ");
  // That is the usual cause, and no further key would help.
  if (const std::string why = wrong_parties(claims, config); !why.empty())
    return refusal(check.problem + "; it also says that " + why);
  return check;
}

TokenCheck check_claims(const Json& claims, const Config& config, uint64_t now_ms) {
  std::string user, tried;
  for (const std::string& name : config.username_claims) {
    if (user.empty()) user = text_at(claims, name);
    add_listed(tried, name);
  }
  const std::string token = user.empty() ? "the token" : "the token of " + in_quotes(user);
  const auto invalid = [&token](const std::string& why) {
    return refusal(token + " is not valid: " + why);
  };
  if (text_at(claims, "typ") == "ID") return invalid("it is an ID token; use the access token");
  if (const std::string why = wrong_parties(claims, config); !why.empty()) return invalid(why);
  const Json& expiry = member(claims, "exp");
  if (!expiry.is_number()) return invalid("its expiry (exp) is missing or not a number");
  const uint64_t expires_ms = milliseconds_of(expiry), grace_ms = config.clock_skew_s * 1000;
  if (now_ms >= expires_ms + grace_ms) {
    return refusal(token + " expired " + std::to_string((now_ms - expires_ms) / 1000) + " s ago",
                   TokenCheck::Fault::expired);
  }
  if (const std::string why = not_yet_valid(claims, now_ms, grace_ms); !why.empty())
    return invalid(why);
  if (user.empty()) return invalid("none of these claims is a text that names the user: " + tried);
  if (user.size() > kUserBytesMax) return invalid("the user's name has more than 255 bytes");
  ScopeReader reader(claims, config);
  if (reader.has_too_many())
    return invalid("more than 200 of its scopes count, or they have more than 32 KiB together");
  if (reader.memory_bytes() > kSmallGrantBytes) {
    if (large_grants.used() > connection_memory.limit / 8) {
      return refusal(
          token +
              " has many scopes, and such tokens have used up their share of memory_limit_bytes",
          TokenCheck::Fault::unavailable);
    }
    reader.grant.claim.set(reader.memory_bytes());
  }
  reader.grant.user = std::move(user);
  reader.grant.expires_ms = expires_ms;
  reader.grant.ends_ms = expires_ms + grace_ms;
  return {.grant = std::make_shared<CountedGrant>(std::move(reader.grant)),
          .ignored = std::move(reader.ignored)};
}

}  // namespace tarry::oauth
