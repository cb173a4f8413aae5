#include "oauth/keys.h"

#include <cjose/cjose.h>
#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/pem.h>

#include <cerrno>
#include <fstream>

#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf16.h"

namespace tarry::oauth {
namespace {

/// Returns null if the text has neither a public key nor a certificate.
Json jwk_of_pem(const std::string& pem) {
  const auto input = [&pem] {
    return std::shared_ptr<BIO>(BIO_new_mem_buf(pem.data(), static_cast<int>(pem.size())),
                                BIO_free);
  };
  const auto no_passphrase = [](char*, int, int, void*) { return -1; };
  const std::shared_ptr<X509> certificate(
      PEM_read_bio_X509(input().get(), nullptr, no_passphrase, nullptr), X509_free);
  const std::shared_ptr<EVP_PKEY> key(
      certificate ? X509_get_pubkey(certificate.get())
                  : PEM_read_bio_PUBKEY(input().get(), nullptr, no_passphrase, nullptr),
      EVP_PKEY_free);
  if (!key) return nullptr;
  const auto number = [&key](const char* name, int bytes_min) {
    BIGNUM* value = nullptr;
    if (EVP_PKEY_get_bn_param(key.get(), name, &value) != 1) return std::string();
    const int size = std::max(BN_num_bytes(value), bytes_min);
    std::string bytes(static_cast<size_t>(size), '\0');
    BN_bn2binpad(value, reinterpret_cast<unsigned char*>(bytes.data()), size);
    BN_free(value);
    return jose_base64(bytes);
  };
  const int bits = EVP_PKEY_get_bits(key.get());
  Json jwk;
  jwk["kty"] = EVP_PKEY_get0_type_name(key.get());
  jwk["n"] = number(OSSL_PKEY_PARAM_RSA_N, 0);
  jwk["e"] = number(OSSL_PKEY_PARAM_RSA_E, 0);
  jwk["crv"] = "P-" + std::to_string(bits);
  jwk["x"] = number(OSSL_PKEY_PARAM_EC_PUB_X, bits / 8);
  jwk["y"] = number(OSSL_PKEY_PARAM_EC_PUB_Y, bits / 8);
  return jwk;
}

}  // namespace

Result<Key, std::string> Key::from_jwk(const Json& jwk) {
  const std::string type = text_at(jwk, "kty"), use = text_at(jwk, "use");
  if (!use.empty() && use != "sig") return "its use is " + in_quotes(use) + ", not 'sig'";
  // Some providers describe the private half, which signs.
  if (const Json& uses = member(jwk, "key_ops");
      !uses.empty() && !has_text(uses, "verify") && !has_text(uses, "sign"))
    return std::string("its key_ops do not have 'verify'");
  const bool is_rsa = type == "RSA";
  if (!is_rsa && type != "EC") return "its type is " + in_quotes(type) + ", not RSA or EC";
  Key key;
  key.id_ = text_at(jwk, "kid");
  Json plain;  // The library gets only the public numbers.
  plain["kty"] = type;
  if (!is_rsa) {
    const std::string curve = text_at(jwk, "crv");
    if (curve != "P-256" && curve != "P-384")
      return "its curve is " + in_quotes(curve) + ", not P-256 or P-384";
    plain["crv"] = curve;
    key.algorithm_ = "ES" + curve.substr(2);
  }
  if (const std::string named = text_at(jwk, "alg"); !named.empty()) {
    if (std::ranges::count(kAlgorithms, named) == 0 || !key.fits(named))
      return "it is for the algorithm " + in_quotes(named);
    key.algorithm_ = named;
  }
  for (const char* name : {is_rsa ? "n" : "x", is_rsa ? "e" : "y"}) {
    const auto bytes = base64url_decode(text_at(jwk, name));
    if (!bytes || bytes->empty()) return in_quotes(name) + " is missing or malformed";
    plain[name] = jose_base64(*bytes);
  }
  const std::string text = plain.dump();
  cjose_err error{};
  cjose_jwk_t* made = cjose_jwk_import(text.data(), text.size(), &error);
  ERR_clear_error();
  if (made == nullptr) return std::string("its numbers are not a valid key");
  key.jwk_.reset(made, cjose_jwk_release);
  if (is_rsa && cjose_jwk_get_keysize(made, &error) < 2048)
    return std::string("an RSA key needs at least 2048 bits");
  return key;
}

bool Key::fits(std::string_view algorithm) const {
  return algorithm_.empty() ? !algorithm.starts_with("ES") : algorithm == algorithm_;
}

bool Key::has_signed(std::string_view token) const {
  cjose_err error{};
  cjose_jws_t* jws = cjose_jws_import(token.data(), token.size(), &error);
  const bool valid =
      jws != nullptr && cjose_jws_verify(jws, static_cast<cjose_jwk_t*>(jwk_.get()), &error);
  cjose_jws_release(jws);
  ERR_clear_error();  // TLS on this thread would take the errors for its own.
  return valid;
}

Result<Keys, std::string> read_key_set(const Json& set) {
  const Json& listed = member(set, "keys");
  if (!listed.is_array()) {
    std::string names;
    for (const auto& one : set.items()) add_listed(names, in_quotes(one.key()));
    return "it has no list named 'keys'" + (names.empty() ? "" : ", only " + peer_text(names));
  }
  Keys keys;
  std::string unfit = "its list 'keys' is empty";
  for (const Json& jwk : listed) {
    if (auto key = Key::from_jwk(jwk))
      keys.push_back(std::move(*key));
    else
      unfit = "it has no usable key; key " + in_quotes(text_at(jwk, "kid")) + ": " + key.error();
  }
  if (keys.empty()) return unfit;
  return keys;
}

bool is_key_set(const Json& set) {
  const Json& listed = member(set, "keys");
  const auto is_key = [](const Json& jwk) { return member(jwk, "kty").is_string(); };
  return listed.is_array() && (listed.empty() || std::any_of(listed.begin(), listed.end(), is_key));
}

Result<Keys, std::string> read_key_file(const std::string& path, const std::string& id) {
  std::ifstream file(path, std::ios::binary);
  std::string text(size_t{128} << 10, '\0');
  file.read(text.data(), static_cast<std::streamsize>(text.size()));
  if (!file.is_open() || file.bad()) return "cannot read the file: " + error_text(errno);
  if (!file.eof()) return std::string("the file must be smaller than 128 KiB");
  text.resize(static_cast<size_t>(file.gcount()));
  text = utf8_from_utf16(text).value_or(text);
  Json jwk = parse_object(text);
  if (jwk.is_object() && !jwk.contains("kty")) return read_key_set(jwk);
  if (jwk.is_null()) jwk = jwk_of_pem(text);
  ERR_clear_error();
  if (jwk.is_null())
    return std::string("expected a JSON key set, or a public key or certificate in PEM");
  if (!id.empty()) jwk["kid"] = id;
  const auto key = Key::from_jwk(jwk);
  if (!key) return key.error();
  return Keys{*key};
}

std::string jose_base64(std::string_view bytes) {
  const std::string padded = base64url_encode(bytes);
  return padded.substr(0, padded.find('='));
}

std::string sha256_base64(std::string_view bytes) {
  unsigned char digest[SHA256_DIGEST_LENGTH] = {};
  SHA256(reinterpret_cast<const unsigned char*>(bytes.data()), bytes.size(), digest);
  return jose_base64({reinterpret_cast<const char*>(digest), sizeof digest});
}

}  // namespace tarry::oauth
