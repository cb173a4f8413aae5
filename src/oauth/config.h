#pragma once

#include <map>

#include "oauth/keys.h"
#include "tarrymq/io/tls.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/oauth/oauth.h"

namespace tarry::oauth {

/// The settings once they are checked, with the content of their files. It never changes.
struct Config : OAuthSettings {
  /// The error is a line for the operator.
  static Result<Config, std::string> read(const OAuthSettings& settings);

  const std::string& expected_audience() const {
    return audience.empty() ? resource_server_id : audience;
  }
  bool is_issuer(std::string_view other) const;
  bool fetches_keys() const { return takes_tokens && (key_files.empty() || !jwks_uri.empty()); }
  bool discovers_keys() const { return fetches_keys() && jwks_uri.empty(); }
  bool needs_discovery() const { return discovers_keys() || !pages.addresses.empty(); }

  bool takes_tokens = false, takes_local_users = true;
  std::map<std::string, std::vector<std::string>, std::less<>> scopes_of_alias;  // without a prefix
  Keys file_keys;
  TlsContext::Made tls;
  PagesOffer pages;
};

inline constexpr std::string_view kDiscoveryPath = "/.well-known/openid-configuration";

/// Takes only https, or http on this machine. A text that passes is safe in a header.
Result<Uri, std::string> parse_safe_url(std::string_view text);
bool is_on_this_machine(const Uri& url);

}  // namespace tarry::oauth
