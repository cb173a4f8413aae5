#pragma once

#include "oauth/config.h"

namespace tarry::oauth {

/// Who has given a token to the broker.
enum class Bearer : uint8_t { client, pages };

struct Rights {
  TokenGrant grant;                  // only its tags, permissions and hint
  std::vector<std::string> ignored;  // as in TokenCheck
  bool are_too_many = false;
  size_t memory_bytes = 0;
};

/// Gathers the rights from the claims of a verified token.
Rights read_rights(const Json& claims, const Config& config, Bearer bearer);

/// Says whose scopes count under these settings. It is a warning if those of a person may.
OAuthStep describe_rights(const Config& config);

/// Returns the client to which the provider has given the token, or "".
std::string_view client_of(const Json& claims);

}  // namespace tarry::oauth
