#pragma once

#include <memory>
#include <string>
#include <vector>

#include "oauth/json.h"
#include "tarrymq/runtime/result.h"

namespace tarry::oauth {

inline constexpr std::string_view kAlgorithms[] = {"RS256", "RS384", "RS512", "PS256",
                                                   "PS384", "PS512", "ES256", "ES384"};

/// A public key of the provider. Only one thread at a time may use it.
class Key {
 public:
  /// The error says why the key is of no use for tokens.
  static Result<Key, std::string> from_jwk(const Json& jwk);

  const std::string& id() const { return id_; }
  /// `algorithm` is one of kAlgorithms.
  bool fits(std::string_view algorithm) const;
  /// The library believes the token's own word for the algorithm, so ask fits() first.
  bool has_signed(std::string_view token) const;

 private:
  std::string id_, algorithm_;  // An RSA key need not name an algorithm.
  std::shared_ptr<void> jwk_;
};
using Keys = std::vector<Key>;

/// Reports whether it is a valid list of keys, which need not have one that the broker can use.
bool is_key_set(const Json& set);
/// Both return at least one key, or else an error.
Result<Keys, std::string> read_key_set(const Json& set);
/// The file has a key set, one such key, or a public key or certificate in PEM, which gets the
/// `id`.
Result<Keys, std::string> read_key_file(const std::string& path, const std::string& id);

/// Returns Base64 as JOSE writes it, without padding.
std::string jose_base64(std::string_view bytes);
std::string sha256_base64(std::string_view bytes);

}  // namespace tarry::oauth
