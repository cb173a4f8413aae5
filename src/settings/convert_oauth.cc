// Converts the backends and the keys of OAuth. It leaves out what oauth/config.cc would refuse.
#include <algorithm>
#include <iterator>
#include <set>

#include "settings/convert_state.h"
#include "settings/oauth_settings.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

bool is_one_of(const std::string& word, const char* words) {
  return std::ranges::count(items_of(words, kWhiteSpace), word) > 0;
}

bool is_provider_url(const std::string& text, bool may_have_query) {
  const auto url = Uri::parse(text, kUrlForm);
  return url && !url->user && text.size() <= 2000 &&
         percent_encode(text, may_have_query ? ":/[]%@+=?&,;" : ":/[]%@+=") == text &&
         (url->tls || is_one_of(url->where.host, "localhost 127.0.0.1 ::1"));
}

bool is_known_scope(const std::string& scope) {
  const std::string word = scope.substr(0, scope.find(':') + 1), rest = scope.substr(word.size());
  if (word == "tag:")
    return is_one_of(rest, "administrator monitoring policymaker management impersonator");
  const auto slashes = std::ranges::count(rest, '/');
  return is_one_of(word, "configure: write: read:") && (slashes == 1 || slashes == 2) &&
         !rest.starts_with('/') && percent_decode(rest, false);
}

class OAuthConversion : public ConversionState {
 public:
  explicit OAuthConversion(ConversionState state) : ConversionState(std::move(state)) {}

  void run() {
    const std::string key = is_rabbitmq_ ? "auth_backends" : "main.auth_backends";
    const std::set<std::string> backends = take_backends(key);
    if (!backends.contains("oauth")) {
      if (!take_all(top_).empty()) remark(top_, "not converted, because it is no backend");
      return;
    }
    is_rabbitmq_ ? convert_rabbitmq() : convert_lavinmq();
    convert_issuer();
    keep_scopes_for_services();
    if (backends.contains("local")) return;
    if (is_set("oauth_issuer")) return require("auth_backends", "oauth", key);
    settings_.erase("default_user_loopback_only");
    remark(key, "local users can log in until you set oauth_issuer and auth_backends = \"oauth\"");
  }

 private:
  /// A default in place of a value might allow more, so a failure keeps tokens off.
  void require(std::string_view name, const std::string& value, const std::string& key) {
    set(name, value, key);
    if (!is_set(name)) lacking_ = name;
  }
  void rename(const std::string& key, std::string_view name) {
    if (const auto value = take(key)) require(name, *value, key);
  }
  void rename_url(const std::string& key, std::string_view name) {
    const auto url = take(key);
    if (!url) return;
    if (is_provider_url(*url, name == "oauth_jwks_uri")) return require(name, *url, key);
    remark(key, "not converted, because " + std::string(name) + " must be a plain https URL");
    if (name == "oauth_jwks_uri") lacking_ = name;
  }
  void rename_words(const std::string& key, std::string_view name) {
    std::string list;
    const std::string words = take(key).value_or("");
    for (const auto& word : items_of(words, kWhiteSpace)) add_listed(list, word, ",");
    if (!list.empty()) set(name, list, key);
  }

  std::set<std::string> take_backends(const std::string& top) {
    std::set<std::string> backends;
    const Keys given = take_all(top);
    for (const auto& [key, value] : given) {
      // RabbitMQ can take the login from one backend and the rights from another.
      const auto rights = given.find(key.substr(0, key.rfind('.')) + ".authz");
      if (rights != given.end() && rights->second != value) {
        remark(key, "not converted, because a login and its rights come from one backend");
      } else if (!key.ends_with(".authz")) {
        for (const std::string& name : setting_items(value)) {
          if (is_one_of(name, "local internal rabbit_auth_backend_internal"))
            backends.insert("local");
          else if (is_one_of(name, "oauth oauth2 rabbit_auth_backend_oauth2"))
            backends.insert("oauth");
          else
            remark(key, "no equal; only the broker's own users and OAuth tokens can log in");
        }
      }
    }
    return backends;
  }

  void convert_audience() {
    rename(top_ + ".resource_server_id", "oauth_resource_server_id");
    rename(top_ + ".scope_prefix", "oauth_scope_prefix");
    const std::string key = top_ + ".verify_aud";
    if (is_one_of(in_lower_case(take(key).value_or("")), "false no n off 0"))
      require("oauth_verify_aud", "false", key);
    if (is_set("oauth_resource_server_id")) return;
    if (is_rabbitmq_ || (!is_set("oauth_audience") && !is_set("oauth_verify_aud")))
      lacking_ = "oauth_resource_server_id";
    else if (lacking_.empty() && !is_set("oauth_scope_prefix"))
      require("oauth_scope_prefix", "", "LavinMQ's default");
  }

  void convert_lavinmq() {
    rename("oauth.audience", "oauth_audience");
    convert_audience();
    rename("oauth.preferred_username_claims", "oauth_username_claims");
    rename("oauth.additional_scopes_keys", "oauth_additional_scopes_keys");
    require("oauth_algorithms", "RS256", "LavinMQ's default");
    rename_words("oauth.mgmt_scopes", "oauth_pages_scopes");
    convert_client("oauth.client_id");
  }

  void convert_rabbitmq() {
    if (const auto name = take("auth_oauth2.default_oauth_provider")) {
      const std::string provider = "auth_oauth2.oauth_providers." + *name;
      for (const auto& [key, value] : take_all(provider))
        file_.values[top_ + key.substr(provider.size())] = value;
    }
    convert_audience();
    rename_words("auth_oauth2.additional_scopes_key", "oauth_additional_scopes_keys");
    const std::string names = "auth_oauth2.preferred_username_claims";
    std::multimap<size_t, std::string> in_order;  // 10 comes after 9.
    for (const auto& [key, claim] : take_all(names)) in_order.emplace(key.size(), claim);
    std::string claims;
    for (const auto& entry : in_order) add_listed(claims, entry.second, ",");
    if (!claims.empty()) require("oauth_username_claims", claims, names);
    convert_aliases();
    convert_keys();
    if (take("management.oauth_enabled") != "true") return;
    rename_words("management.oauth_scopes", "oauth_pages_scopes");
    if (const auto secret = take("management.oauth_client_secret"))
      set("oauth_client_secret", *secret, "management.oauth_client_secret");
    convert_client("management.oauth_client_id");
  }

  void convert_aliases() {
    const std::string top = "auth_oauth2.scope_aliases";
    const std::string prefix = is_set("oauth_scope_prefix")
                                   ? text_of("oauth_scope_prefix")
                                   : text_of("oauth_resource_server_id") + ".";
    const Keys given = take_all(top);
    std::string aliases;
    for (const auto& [key, value] : given) {
      std::string role = key.substr(std::min(top.size() + 1, key.size())), scopes;
      if (role.ends_with(".alias")) continue;
      if (role.ends_with(".scope")) {
        const auto name = given.find(key.substr(0, key.rfind('.')) + ".alias");
        role = name == given.end() ? "" : name->second;
      }
      if (items_of(role, kWhiteSpace).empty() || role.find("$(") != role.npos) {
        remark(key, "not converted, because the alias has no plain name");
        continue;
      }
      for (const std::string_view item : items_of(value, kWhiteSpace)) {
        const std::string word(item);
        if (word.starts_with(prefix) && is_known_scope(word.substr(prefix.size())))
          add_listed(scopes, percent_encode(word.substr(prefix.size()), ":/*%{}$()#@"), " ");
        else
          remark(key, "'" + word + "' is left out, because it is no scope with the prefix '" +
                          prefix + "'");
      }
      if (!scopes.empty()) add_oauth_alias(aliases, role, scopes);
    }
    if (!aliases.empty()) require("oauth_aliases", aliases, top);
  }

  void convert_keys() {
    std::string algorithms, files;
    const auto allowed = take_all("auth_oauth2.algorithms");
    for (const auto& [key, name] : allowed) {
      if (is_one_of(name, "RS256 RS384 RS512 PS256 PS384 PS512 ES256 ES384"))
        add_listed(algorithms, name, ",");
      else
        remark(key, name + " is not supported; have the provider sign with RS256 or ES256");
    }
    if (!algorithms.empty()) require("oauth_algorithms", algorithms, "auth_oauth2.algorithms");
    if (algorithms.empty() && !allowed.empty()) lacking_ = "oauth_algorithms";
    const std::string top = "auth_oauth2.signing_keys";
    const auto keys = take_all(top);
    for (const auto& [key, file] : keys) {
      std::string id = key.substr(std::min(top.size() + 1, key.size()));
      std::erase(id, '\\');  // A dot within a name is written as \. there.
      if (id.empty() || id[0] == '/' || file.empty() || (id + file).find_first_of(",=") != id.npos)
        lacking_ = "oauth_key_files";
      add_listed(files, id + "=" + file, ",");
    }
    if (!files.empty()) require("oauth_key_files", files, top);
    rename_url("auth_oauth2.jwks_uri", "oauth_jwks_uri");
    rename_url("auth_oauth2.jwks_url", "oauth_jwks_uri");
    rename("auth_oauth2.https.cacertfile", "oauth_ca");
    if (files.empty() || is_set("oauth_jwks_uri")) return;
    if (keys.size() == 1) take("auth_oauth2.default_key");
    if (file_.values.contains("auth_oauth2.issuer"))
      remark(top, "only these keys count; set oauth_jwks_uri to fetch the provider's too");
  }

  /// The broker refuses a client without the address of the pages, which RabbitMQ does not have.
  void convert_client(const std::string& key) {
    const std::string client = take(key).value_or("");
    if (client.empty()) return;
    if (!is_rabbitmq_) rename_url("oauth.mgmt_base_url", "oauth_pages_url");
    if (is_set("oauth_pages_url")) set("oauth_client_id", client, key);
    if (is_set("oauth_client_id")) return;
    settings_.erase("oauth_pages_url");
    remark(key, "the pages have no button until you set oauth_client_id = \"" + client +
                    "\" and oauth_pages_url; the provider must allow the redirect to "
                    "/oauth/callback below that URL");
  }

  /// The other brokers believe everybody's scopes. Here the word `scope` would let people choose
  /// their rights, so it is never converted.
  void keep_scopes_for_services() {
    constexpr std::string_view kName = "oauth_additional_scopes_keys";
    const std::string key = is_set(kName) ? settings_.at(kName).key : top_;
    std::string claims;
    for (const std::string& claim : setting_items(text_of(kName))) {
      if (claim != "scope") add_listed(claims, claim, ",");
    }
    settings_.erase(kName);
    if (!claims.empty()) set(kName, claims, key);
    if (in_lower_case(claims).find("group") != std::string::npos)
      remark(key, "here, a group counts only as an alias in oauth_aliases, not as a scope");
    if (!is_set("oauth_issuer")) return;
    remark(top_,
           "here, the claim scope counts only for services; give people roles, and name their "
           "claim in oauth_additional_scopes_keys");
  }

  void convert_issuer() {
    const std::string key = top_ + ".issuer";
    if (!lacking_.empty()) {
      take(key);
      return remark(key, "no token works until you set " + lacking_ + " and oauth_issuer");
    }
    rename_url(key, "oauth_issuer");
    if (is_set("oauth_issuer") && is_rabbitmq_)
      remark(
          top_,
          "here, a topic exchange takes every routing key unless a scope for it has a third part");
    if (is_set("oauth_issuer")) return;
    remark(key, "no token works until you set oauth_issuer to the tokens' claim iss");
    // With keys, the broker needs no URL, and its log then names the issuer of each refused token.
    if (is_set("oauth_jwks_uri") || is_set("oauth_key_files"))
      require("oauth_issuer", "REPLACE-WITH-THE-ISSUER", key + ", which is missing");
  }

  const bool is_rabbitmq_ = file_.format == ForeignFile::Format::rabbitmq;
  const std::string top_ = is_rabbitmq_ ? "auth_oauth2" : "oauth";
  std::string lacking_;  // a setting without which no token may work
};

}  // namespace

void convert_oauth(ConversionState& state) {
  OAuthConversion oauth(std::move(state));
  oauth.run();
  state = static_cast<ConversionState&&>(oauth);
}

}  // namespace tarry
