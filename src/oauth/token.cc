#include "oauth/token.h"

#include "tarrymq/runtime/connection_memory.h"
#include "tarrymq/runtime/text.h"

namespace tarry::oauth {
namespace {

constexpr size_t kUserBytesMax = 255;

/// Each connection keeps its grant, so the large ones share a part of the memory limit.
constexpr size_t kSmallGrantBytes = 8 << 10;
constinit MemoryPool large_grants;
struct CountedGrant : TokenGrant {
  MemoryClaim claim{large_grants};
};

/// Returns "" unless the token says that it is something else than a plain access token.
std::string wrong_kind(const Json& header, const Json& claims) {
  for (const std::string& mark : {text_at(header, "typ"), text_at(claims, "typ"),
                                  text_at(claims, "token_use"), text_at(claims, "token_type")}) {
    std::string kind = in_lower_case(mark.substr(mark.rfind('/') + 1));
    kind.resize(std::min(kind.size(), kind.find_first_of("_+-")));
    if (kind == "id") return "it is an ID token; use the access token";
    if (kind == "refresh" || kind == "offline" || kind == "logout" || kind == "secevent")
      return "its type is " + in_quotes(mark) + "; use the access token";
  }
  if (member(claims, "events").contains("http://schemas.openid.net/event/backchannel-logout"))
    return "it announces a logout; use the access token";
  if (member(claims, "cnf").empty()) return {};
  return "it is bound to a key (cnf), which the broker cannot check; use a plain bearer token";
}

/// Returns "" if the token says that it is from our provider and for this broker.
std::string wrong_parties(const Json& claims, const Config& config) {
  if (const std::string issuer = text_at(claims, "iss"); !config.is_issuer(issuer)) {
    return "its issuer (iss) is " + (issuer.empty() ? "missing" : in_quotes(issuer)) +
           ", but oauth_issuer is " + in_quotes(config.issuer) +
           (issuer.starts_with("https://sts.windows.net/")
                ? "; set requestedAccessTokenVersion to 2 in the manifest of the API"
                : "");
  }
  if (!config.verify_aud || is_for_this_broker(claims, config)) return {};
  std::string names;
  for (const Json& one : member(claims, "aud")) add_listed(names, in_quotes(text_of(one)));
  return "its audience (aud) is " + (names.empty() ? "missing" : peer_text(names)) + ", but " +
         (config.audience.empty() ? "oauth_resource_server_id" : "oauth_audience") + " is " +
         in_quotes(config.expected_audience()) +
         "; use an access token, and have the provider put that audience into it";
}

Json part_at(std::string_view token, size_t begin) {
  const std::string_view part = token.substr(begin, token.find('.', begin) - begin);
  return parse_object(base64url_decode(part).value_or(""));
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

Json unverified_claims(std::string_view token) { return part_at(token, token.find('.') + 1); }

bool is_for_this_broker(const Json& claims, const Config& config) {
  if (claims.contains("aud") || text_at(claims, "token_use") != "access")
    return has_text(member(claims, "aud"), config.expected_audience());
  // Cognito names only the client.
  const std::string_view client = client_of(claims);
  return !client.empty() && (client == config.client_id || client == config.audience ||
                             std::ranges::count(config.service_subjects, client) > 0);
}

TokenCheck check_token(std::string_view token, const Config& config, const Keys& keys,
                       uint64_t now_ms, Bearer bearer) {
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
  const Json header = part_at(token, 0), claims = unverified_claims(token);
  if (header.is_null() || claims.is_null())
    return refusal("the token is malformed: its header or its claims are not a JSON object");
  TokenCheck check = check_signature(token, header, config, keys);
  if (check.problem.empty()) return check_claims(header, claims, config, now_ms, bearer);
  check.problem.insert(0, "the token cannot be verified: ");
  // That is the usual cause, and no further key would help.
  if (const std::string why = wrong_parties(claims, config); !why.empty())
    return refusal(check.problem + "; it also says that " + why);
  return check;
}

TokenCheck check_claims(const Json& header, const Json& claims, const Config& config,
                        uint64_t now_ms, Bearer bearer) {
  std::string user, tried;
  for (const std::string& name : config.username_claims) {
    if (user.empty()) user = text_at(claims, name);
    add_listed(tried, name);
  }
  const std::string token = user.empty() ? "the token" : "the token of " + in_quotes(user);
  const auto invalid = [&token](const std::string& why) {
    return refusal(token + " is not valid: " + why);
  };
  if (const std::string why = wrong_kind(header, claims); !why.empty()) return invalid(why);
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
  Rights rights = read_rights(claims, config, bearer);
  if (rights.are_too_many)
    return invalid("more than 200 of its scopes count, or they have more than 32 KiB together");
  const auto grant = std::make_shared<CountedGrant>();
  static_cast<TokenGrant&>(*grant) = std::move(rights.grant);
  if (rights.memory_bytes > kSmallGrantBytes) {
    if (large_grants.used() > connection_memory.limit / 8) {
      return refusal(
          token +
              " has many scopes, and such tokens have used up their share of memory_limit_bytes",
          TokenCheck::Fault::unavailable);
    }
    grant->claim.set(rights.memory_bytes);
  }
  const std::string subject = text_at(claims, "sub");
  grant->subject = subject.empty()                  ? user
                   : subject.size() > kUserBytesMax ? sha256_base64(subject)
                                                    : subject;
  grant->user = std::move(user);
  grant->expires_ms = expires_ms;
  grant->ends_ms = expires_ms + grace_ms;
  return {.grant = grant, .ignored = std::move(rights.ignored)};
}

}  // namespace tarry::oauth
