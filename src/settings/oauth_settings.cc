#include "settings/oauth_settings.h"

#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"

namespace tarry {

std::vector<SettingRow> oauth_setting_rows() {
  std::vector<SettingRow> rows;
  const auto add = [&rows](const char* name, decltype(SettingRow::field) field, const char* usual,
                           const char* text) {
    rows.push_back({name, "", text, field, usual});
    rows.back().needs_restart = false;
    rows.back().may_be_empty = std::holds_alternative<std::string Settings::*>(field);
  };
  const auto add_list = [&](auto... parts) {
    add(parts...);
    rows.back().is_list = true;
  };
  add_list("auth_backends", &Settings::auth_backends, "local,oauth",
           "Who may log in: local means the broker's own users, and oauth means tokens of "
           "oauth_issuer, if that is set.");
  add("oauth_issuer", &Settings::oauth_issuer, "",
      "URL of the OpenID Connect provider whose tokens the broker accepts, as in their claim iss. "
      "Empty means that the broker accepts no tokens.");
  add("oauth_resource_server_id", &Settings::oauth_resource_server_id, "tarrymq",
      "Name of this broker at the provider. By default, it is the audience of the tokens and the "
      "prefix of their scopes.");
  rows.back().may_be_empty = false;
  add("oauth_audience", &Settings::oauth_audience, "",
      "Audience that a token must have in its claim aud, and that the pages ask the provider for. "
      "Empty means that a token must have oauth_resource_server_id there.");
  add("oauth_verify_aud", &Settings::oauth_verify_aud, "true",
      "Whether the audience is checked. Without that, tokens that are meant for other services "
      "work here too.");
  add_list("oauth_username_claims", &Settings::oauth_username_claims, "",
           "Claims that may hold the user's name, such as preferred_username, separated by commas. "
           "The broker then tries sub and client_id.");
  add("oauth_scope_prefix", &Settings::oauth_scope_prefix, "{id}.",
      "Text with which the scopes for this broker begin. It may be empty, and {id} stands for "
      "oauth_resource_server_id.");
  add_list("oauth_additional_scopes_keys", &Settings::oauth_additional_scopes_keys, "",
           "Claims with roles or groups, such as realm_access.roles, separated by commas. "
           "The claims scope and scp count only for services. Add scope only if the provider "
           "checks which scopes each person may have.");
  add_list("oauth_service_subjects", &Settings::oauth_service_subjects, "",
           "Subjects (sub) of services whose scopes count although their tokens do not show that "
           "they are services, separated by commas.");
  add("oauth_aliases", &Settings::oauth_aliases, "",
      "Scopes that the provider's roles and groups stand for, as in: developers = tag:management "
      "read:*/*; ops = tag:administrator. A file may end with a table [oauth.aliases] instead.");
  add_list("oauth_algorithms", &Settings::oauth_algorithms, "",
           "Algorithms that may sign a token, separated by commas. Empty means RS256, RS384, "
           "RS512, PS256, PS384, PS512, ES256 and ES384.");
  add("oauth_clock_skew_s", &Settings::oauth_clock_skew_s, "30",
      "How far the provider's clock may differ from the broker's. A token works for this long "
      "after its expiry.");
  rows.back().unit = "s";
  rows.back().max = 3600;
  add("oauth_jwks_uri", &Settings::oauth_jwks_uri, "",
      "URL of the provider's keys. Empty means the one in its discovery document.");
  add_list("oauth_key_files", &Settings::oauth_key_files, "",
           "Files with the provider's public keys, separated by commas: JSON key sets, or PEM "
           "files as KID=FILE. The broker then fetches keys only if oauth_jwks_uri is set.");
  add("oauth_ca", &Settings::oauth_ca, "",
      "PEM file with the CA certificates that are trusted for the provider. Empty means those of "
      "the system.");
  add("oauth_client_id", &Settings::oauth_client_id, "",
      "Client with which the web pages log people in at the provider. It needs oauth_pages_url.");
  add("oauth_client_secret", &Settings::oauth_client_secret, "",
      "Secret of that client, if it has one. Give it in the environment, or use "
      "oauth_client_secret_file.");
  add("oauth_client_secret_file", &Settings::oauth_client_secret_file, "",
      "File with that secret. It overrides oauth_client_secret.");
  add_list("oauth_pages_url", &Settings::oauth_pages_url, "",
           "URL at which browsers reach the web pages, or several with commas between them. The "
           "provider sends people back to /oauth/callback below it.");
  add_list("oauth_pages_scopes", &Settings::oauth_pages_scopes, "",
           "Scopes that the web pages ask for besides openid and profile, separated by commas.");
  add("oauth_pages_passwords", &Settings::oauth_pages_passwords, "true",
      "Whether the login page shows its password fields beside the provider's button. It does not "
      "affect the HTTP API.");
  return rows;
}

void add_oauth_alias(std::string& aliases, std::string_view role, std::string_view scopes) {
  add_listed(aliases, percent_encode(role, " /:=,@") + " = ", "; ");
  for (const char& c : scopes)
    aliases += c == ';' || c == '=' ? percent_encode({&c, 1}) : std::string(1, c == '\n' ? ' ' : c);
}

}  // namespace tarry
