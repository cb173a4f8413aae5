#pragma once

#include "oauth/rights.h"

namespace tarry::oauth {

inline constexpr size_t kTokenBytesMax = 16 << 10;

/// Checks the form, the signature with one key, and then the claims.
TokenCheck check_token(std::string_view token, const Config& config, const Keys& keys,
                       uint64_t now_ms, Bearer bearer = Bearer::client);
/// Checks the claims of a token whose signature is right.
TokenCheck check_claims(const Json& header, const Json& claims, const Config& config,
                        uint64_t now_ms, Bearer bearer);

/// Returns null if the token is no JWT.
Json unverified_claims(std::string_view token);
bool is_for_this_broker(const Json& claims, const Config& config);

inline TokenCheck refusal(std::string why, TokenCheck::Fault fault = TokenCheck::Fault::invalid) {
  return {nullptr, std::move(why), fault};
}

}  // namespace tarry::oauth
