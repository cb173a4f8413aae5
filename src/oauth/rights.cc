// A scope begins as the wish of whoever logs in (RFC 6749, 3.3), and many providers grant any wish.
// So scopes count for services, and people get their rights from roles and groups.
#include "oauth/rights.h"

#include <set>

#include "tarrymq/runtime/text.h"

namespace tarry::oauth {
namespace {

constexpr size_t kScopesMax = 200, kPatternBytesMax = 32 << 10, kIgnoredMax = 20;

enum class ClaimKind : uint8_t {
  asked,   // It repeats the request.
  scopes,  // The provider's administrator has written scopes into it.
  roles,
  names,  // Of groups or of the account. People can often choose them.
  other,  // It counts like roles, but one text may mix scopes with other words, as in RabbitMQ.
};

ClaimKind kind_of_claim(std::string_view path) {
  std::string name = in_lower_case(path);
  if (const size_t host = name.find("://"); host != std::string::npos)
    name.erase(0, name.find('/', host + 3));
  const auto has = [&name](const char* part) { return name.find(part) != std::string::npos; };
  const auto is_below = [&name](std::initializer_list<std::string_view> tops) {
    return std::ranges::count(tops, std::string_view(name).substr(0, name.find('.'))) > 0;
  };
  if (is_below({"scope", "scopes", "scp", "authorization_details"})) return ClaimKind::asked;
  if (name.ends_with("scope") || name.ends_with("scopes")) return ClaimKind::scopes;
  if (name.ends_with("roles") || name.ends_with("role")) return ClaimKind::roles;
  if (name.ends_with("permissions")) return ClaimKind::other;
  const auto ends_with_any = [&name](std::initializer_list<std::string_view> ends) {
    return std::ranges::any_of(ends, [&name](std::string_view end) { return name.ends_with(end); });
  };
  const bool has_names = has("group") || has("memberof") || has("member_of") ||
                         ends_with_any({"team", "teams", "org", "orgs", "organization",
                                        "organizations", "username", "user_name"}) ||
                         is_below({"sub", "name", "nickname", "email", "upn", "azp", "client_id"});
  return has_names ? ClaimKind::names : ClaimKind::other;
}

/// Only marks count that a person cannot get by the choice of a name or a scope.
bool is_of_a_service(const Json& claims, const Config& config) {
  const std::string subject = text_at(claims, "sub"), client(client_of(claims));
  if (std::ranges::count(config.service_subjects, subject) > 0) return true;
  if (client.empty() || claims.contains("auth_time")) return false;
  const bool has_client_id = claims.contains("client_id") || claims.contains("clientId");
  if (has_client_id && claims.contains("clientHost")) return true;  // Keycloak
  if (subject == client + "@clients") return true;                  // Auth0
  if (client == config.client_id) return false;
  if (subject == client) return true;  // RFC 9068, 2.2
  const auto names_nobody_else = [&](const std::string& name) {
    return !claims.contains(name) || text_at(claims, name) == client;
  };
  constexpr const char* kOfPeople[] = {"username", "user_name", "preferred_username", "email",
                                       "upn"};
  return has_client_id && std::ranges::all_of(config.username_claims, names_nobody_else) &&
         std::ranges::all_of(kOfPeople, names_nobody_else);
}

bool trusts_all_scopes(const Config& config) {
  return std::ranges::count(config.additional_scopes_keys, "scope") > 0;
}

bool asked_scopes_count(const Json& claims, const Config& config, Bearer bearer) {
  return trusts_all_scopes(config) || (bearer != Bearer::pages && is_of_a_service(claims, config));
}

/// Why a word grants nothing although it has the form. The hint must fit into a reply of AMQP.
struct Withholding {
  const char *why, *hint;
};
constexpr Withholding kAskedWord{
    "a person could have asked for it; give people roles, and list the sub of a service in "
    "oauth_service_subjects",
    "; scopes count only for services (oauth_service_subjects), and people need roles "
    "(oauth_additional_scopes_keys)"};
constexpr Withholding kNamedLikeScope{
    "a group or a name counts only as an alias in oauth_aliases",
    "; a group or a name counts only as an alias in oauth_aliases"};
constexpr Withholding kPartOfRole{
    "it is only a part of a text; have the provider send a list, or put the whole text into "
    "oauth_aliases",
    "; a role or group that is one text counts only as a whole in oauth_aliases"};

class RightsReader {
 public:
  RightsReader(const Json& claims, const Config& config, Bearer bearer)
      : claims_(claims),
        config_(config),
        asked_count_(asked_scopes_count(claims, config, bearer)) {}

  Rights read() {
    follow(claims_, "scope", ClaimKind::asked);
    follow(claims_, "authorization.permissions.scopes", ClaimKind::scopes);
    follow(claims_, "resource_access." + config_.resource_server_id + ".roles", ClaimKind::roles);
    for (const std::string& path : config_.additional_scopes_keys)
      if (path != "scope") follow(claims_, path, kind_of_claim(path));
    note_unread_claims();
    if (ignored_.empty() && grant_.tags.empty() && grant_.permissions.empty()) {
      ignored_.emplace_back(
          "the token has no scopes, roles or groups; to give rights to its subject, add 'sub' to "
          "oauth_additional_scopes_keys and make " +
          in_quotes(text_at(claims_, "sub")) + " an alias");
    }
    const bool are_too_many = has_too_many();
    const size_t memory_bytes =
        grant_.permissions.capacity() * sizeof(TokenGrant::Permission) + sizeof(char16_t) * bytes_;
    return {std::move(grant_), std::move(ignored_), are_too_many, memory_bytes};
  }

 private:
  bool has_too_many() const {
    return grant_.tags.size() + grant_.permissions.size() > kScopesMax || bytes_ > kPatternBytesMax;
  }

  /// These are the places in which the usual providers put roles.
  void note_unread_claims() {
    const auto note = [this](const std::string& path) {
      if (ignored_.size() < 2 * kIgnoredMax &&
          std::ranges::count(config_.additional_scopes_keys, path) == 0)
        ignored_.push_back("the claim " + in_quotes(path) +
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
      ignored_.emplace_back("the groups: the provider has left them out, as too many; use roles");
    if (claims_.contains("authorization_details"))
      ignored_.emplace_back("the claim 'authorization_details': its locations grant nothing here");
  }

  /// A name may have dots itself, as in https://example.com/roles.
  void follow(const Json& object, std::string_view path, ClaimKind kind) {
    take(member(object, path), kind);
    for (size_t dot = 0; (dot = path.find('.', dot + 1)) != std::string_view::npos;) {
      const Json& inner = member(object, path.substr(0, dot));
      if (inner.is_object()) follow(inner, path.substr(dot + 1), kind);
      if (!inner.is_array()) continue;
      for (const Json& one : inner) follow(one, path.substr(dot + 1), kind);
    }
  }

  void take(const Json& value, ClaimKind kind) {
    // An object has the scopes of each server under its id, where they need no prefix.
    const bool by_server = value.is_object();
    const Json& own = by_server ? member(value, config_.resource_server_id) : value;
    if (own.is_array() || config_.scopes_of_alias.contains(text_of(own))) {
      for (const Json& one : own) take_word(text_of(one), kind, by_server, true);
    } else {
      const bool is_list = kind == ClaimKind::asked || kind == ClaimKind::scopes;
      const auto words = items_of(text_of(own), " ");
      const auto has_prefix = [this](std::string_view word) {
        return word.starts_with(config_.scope_prefix);
      };
      const bool is_one_role =
          kind == ClaimKind::roles && !by_server && !std::ranges::all_of(words, has_prefix);
      for (const std::string_view word : words) {
        if (is_one_role && has_prefix(word))
          withhold(word, kPartOfRole);
        else
          take_word(word, kind, by_server, is_list);
      }
    }
  }

  void take_word(std::string_view word, ClaimKind kind, bool needs_no_prefix, bool may_be_alias) {
    const std::string& prefix = config_.scope_prefix;
    const bool has_prefix = word.starts_with(prefix), is_scope = has_prefix || needs_no_prefix;
    const std::string_view scope = word.substr(has_prefix ? prefix.size() : 0);
    const auto alias = config_.scopes_of_alias.find(word);
    const bool is_alias = alias != config_.scopes_of_alias.end();
    const char* fault = is_scope ? TokenGrant().add(scope, [](auto) { return ""; }) : "";
    if (!is_alias && fault != nullptr) {
      constexpr std::string_view kUsual[] = {"", "openid", "profile", "email", "offline_access"};
      if (std::ranges::count(kUsual, word) > 0 || ignored_.size() >= kIgnoredMax) return;
      const std::string why = kind == ClaimKind::names ? "it is no alias"
                              : is_scope
                                  ? fault
                                  : "it is no alias, and does not begin with " + in_quotes(prefix);
      return ignored_.push_back(in_quotes(word) + ": " + why);
    }
    if (kind == ClaimKind::asked && !asked_count_) return withhold(word, kAskedWord);
    if (fault == nullptr && kind != ClaimKind::names) add(scope);
    if (is_alias && may_be_alias) {
      for (const std::string& one : alias->second) add(one);
    } else if (is_alias) {
      withhold(word, kPartOfRole);
    } else if (kind == ClaimKind::names) {
      withhold(word, kNamedLikeScope);
    }
  }

  /// The first word for each reason goes to the front, where no limit cuts it off.
  void withhold(std::string_view word, const Withholding& reason) {
    if (!reasons_.insert(&reason).second) return;
    grant_.hint = reason.hint;
    ignored_.insert(ignored_.begin(), in_quotes(word) + ": " + reason.why);
  }

  void add(std::string_view scope) {
    if (has_too_many() || !seen_.insert(scope).second) return;
    const auto claim = [this](std::string_view name) {
      const bool counts = asked_count_ || kind_of_claim(name) != ClaimKind::asked;
      return counts ? text_of(member(claims_, name)) : "";
    };
    if (grant_.add(scope, claim) != nullptr || scope.starts_with("tag:")) return;
    const TokenGrant::Permission& added = grant_.permissions.back();
    bytes_ += added.vhost.size() + added.name.size() + (added.key ? added.key->size() : 0);
  }

  const Json& claims_;
  const Config& config_;
  const bool asked_count_;
  TokenGrant grant_;
  std::vector<std::string> ignored_;
  std::set<std::string_view> seen_;
  std::set<const Withholding*> reasons_;
  size_t bytes_ = 0;
};

}  // namespace

Rights read_rights(const Json& claims, const Config& config, Bearer bearer) {
  return RightsReader(claims, config, bearer).read();
}

OAuthStep describe_rights(const Config& config) {
  if (trusts_all_scopes(config)) {
    return {"rights", true,
            "oauth_additional_scopes_keys has 'scope', so a person can get any right by asking for "
            "it, unless the provider checks each person's scopes; without that word, the scopes of "
            "services still count",
            true};
  }
  return {"rights", true,
          "people get rights only from roles and groups (oauth_additional_scopes_keys); scopes "
          "count for services, which the token or oauth_service_subjects marks as such"};
}

std::string_view client_of(const Json& claims) {
  for (const char* name : {"client_id", "azp", "cid", "appid"}) {
    if (const std::string_view client = text_of(member(claims, name)); !client.empty())
      return client;
  }
  return {};
}

}  // namespace tarry::oauth
