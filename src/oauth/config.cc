#include "oauth/config.h"

#include <arpa/inet.h>

#include "tarrymq/io/dialer.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/secret_file.h"
#include "tarrymq/runtime/text.h"

namespace tarry::oauth {
namespace {

std::string bad(const std::string& name, std::string_view value, const std::string& why) {
  return "bad setting " + name + " = \"" + peer_text(value) + "\": " + why;
}

/// A URL may have a password.
std::string bad_url(const std::string& name, std::string_view url, const std::string& why) {
  return bad(name, url.find('@') == std::string_view::npos ? url : "...", why);
}

std::string without_ending(std::string_view url, std::string_view ending = {}) {
  url = without_white_space(url);
  if (url.ends_with(ending)) url.remove_suffix(ending.size());
  return std::string(url.substr(0, url.find_last_not_of('/') + 1));
}

std::string read_backends(Config& config) {
  config.takes_local_users = false;
  for (const std::string& name : config.backends) {
    if (name == "local")
      config.takes_local_users = true;
    else if (name == "oauth")
      config.takes_tokens = !config.issuer.empty();
    else
      return bad("auth_backends", name, "the backends are local and oauth");
  }
  if (config.takes_local_users || config.takes_tokens) return {};
  return "bad setting auth_backends: nobody could log in; add local, or oauth and an oauth_issuer";
}

std::string read_provider(Config& config) {
  config.issuer = without_ending(config.issuer, kDiscoveryPath);
  // Without discovery, it is only a text that tokens must have.
  if (config.discovers_keys() || !config.client_id.empty()) {
    const auto url = parse_safe_url(config.issuer);
    if (!url || !url->query.empty())
      return bad_url("oauth_issuer", config.issuer, url ? "it must have no query" : url.error());
    config.pages.provider = url->where.host;
  }
  if (config.issuer.empty()) return "bad setting oauth_issuer: it must be the provider's URL";
  if (const auto url = parse_safe_url(config.jwks_uri); !url && !config.jwks_uri.empty())
    return bad_url("oauth_jwks_uri", config.jwks_uri, url.error());
  const auto tls = open_client_tls({"oauth_ca", "", "", config.ca, "", ""});
  if (!tls) return "bad setting " + tls.error();
  config.tls = *tls;
  return {};
}

std::string read_keys(Config& config) {
  if (config.algorithms.empty())
    config.algorithms.assign(std::begin(kAlgorithms), std::end(kAlgorithms));
  for (const std::string& name : config.algorithms) {
    if (std::ranges::count(kAlgorithms, name) > 0) continue;
    std::string known;
    for (const std::string_view one : kAlgorithms) add_listed(known, one);
    return bad("oauth_algorithms", name, "the algorithms are " + known);
  }
  for (const std::string& entry : config.key_files) {
    const size_t path_at = entry.starts_with('/') ? 0 : entry.rfind('=') + 1;
    const auto keys =
        read_key_file(entry.substr(path_at), path_at == 0 ? "" : entry.substr(0, path_at - 1));
    if (!keys) return bad("oauth_key_files", entry, keys.error());
    if (keys->front().id().empty() && (config.key_files.size() > 1 || config.fetches_keys()))
      return bad("oauth_key_files", entry, "one of several keys needs its id, as in KID=FILE");
    config.file_keys.insert(config.file_keys.end(), keys->begin(), keys->end());
  }
  return {};
}

std::string read_scopes(Config& config) {
  std::string& prefix = config.scope_prefix;
  if (const size_t at = prefix.find("{id}"); at != std::string::npos)
    prefix.replace(at, 4, config.resource_server_id);
  for (const std::string_view entry : items_of(config.aliases, ";\n")) {
    const size_t equals = entry.rfind('=');  // The name of a directory's group has some too.
    if (equals == std::string_view::npos || equals == 0)
      return bad("oauth_aliases", entry, "expected ROLE = SCOPE SCOPE; ROLE = SCOPE");
    const std::string role(without_white_space(entry.substr(0, equals)));
    auto& scopes = config.scopes_of_alias[percent_decode(role, false).value_or(role)];
    for (std::string_view scope : items_of(entry.substr(equals + 1), " \t,")) {
      const auto fault = [&scope] { return TokenGrant().add(scope, [](auto) { return ""; }); };
      if (fault() != nullptr && scope.starts_with(prefix)) scope.remove_prefix(prefix.size());
      if (const char* why = fault())
        return bad("oauth_aliases", entry, in_quotes(scope) + " grants nothing: " + why);
      scopes.emplace_back(scope);
    }
  }
  return {};
}

std::string read_pages(Config& config) {
  config.pages.passwords = config.takes_local_users && config.pages_passwords;
  // Only Entra ID has audiences with api://, and it refuses the parameter.
  config.pages.may_name_resource =
      config.audience.find(':') != std::string::npos && !config.audience.starts_with("api://");
  if (config.client_id.empty() && config.pages_url.empty()) return {};
  if (config.client_id.empty() || config.pages_url.empty()) {
    return bad(config.client_id.empty() ? "oauth_client_id" : "oauth_pages_url", "",
               "the login of the pages needs both oauth_client_id and oauth_pages_url");
  }
  for (const std::string& given : config.pages_url) {
    const std::string text = without_ending(given.substr(0, given.find('#')), "/oauth/callback");
    const auto url = parse_safe_url(text);
    if (!url || text.find_first_of("?;") != std::string::npos)
      return bad_url("oauth_pages_url", given, url ? "it must have no ? or ;" : url.error());
    std::string host = in_lower_case(url->where.text());
    if (url->where.port == (url->tls ? 443 : 80)) host.erase(host.rfind(':'));
    config.pages.addresses.push_back(
        {text, host, without_ending(url->path), url->where.port, url->tls});
  }
  if (config.client_secret_file.empty()) return {};
  const auto lines = read_secret_file(config.client_secret_file, SecretLines::one);
  if (!lines)
    return bad("oauth_client_secret_file", config.client_secret_file, lines.error().cause);
  config.client_secret = lines->front();
  return {};
}

}  // namespace

Result<Config, std::string> Config::read(const OAuthSettings& settings) {
  Config config;
  static_cast<OAuthSettings&>(config) = settings;
  config.username_claims.insert(config.username_claims.end(), {"sub", "client_id"});
  for (const auto step : {read_backends, read_provider, read_keys, read_scopes, read_pages}) {
    if (std::string error = step(config); !error.empty()) return error;
    if (!config.takes_tokens) break;
  }
  return config;
}

bool Config::is_issuer(std::string_view other) const {
  return other.substr(0, other.find_last_not_of('/') + 1) == issuer;
}

bool is_on_this_machine(const Uri& url) {
  const std::string host = in_lower_case(url.where.host);
  in_addr address{};
  return host == "localhost" || host == "::1" ||
         (host.starts_with("127.") && ::inet_pton(AF_INET, host.c_str(), &address) == 1);
}

Result<Uri, std::string> parse_safe_url(std::string_view text) {
  const auto is_unfit = [](unsigned char c) {
    return c <= ' ' || c > '~' || c == '#' || c == '\\';
  };
  if (text.size() > 2000 || std::ranges::any_of(text, is_unfit))
    return std::string("a URL has at most 2000 characters of ASCII, and no space, # or \\");
  auto url = Uri::parse(text, kUrlForm);
  if (url && url->user) return std::string("it must have no user or password");
  if (url && !url->tls && !is_on_this_machine(*url))
    return std::string("it must begin with https://, unless its host is localhost");
  return url;
}

}  // namespace tarry::oauth
