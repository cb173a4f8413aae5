#include "broker/auth/passwords.h"

#include <crypt.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>

#include <cctype>
#include <memory>

#include "tarrymq/broker/objects.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

constexpr size_t kSaltBytes = 4;

const EVP_MD* digest_of(std::string_view algorithm) {
  // OpenSSL would look the usual digest up again at each use, which takes longer than the sum.
  static const EVP_MD* const kSha256 = EVP_MD_fetch(nullptr, "SHA256", nullptr);
  if (algorithm == "rabbit_password_hashing_sha256" || algorithm.empty()) return kSha256;
  if (algorithm == "rabbit_password_hashing_sha512") return EVP_sha512();
  if (is_weak_algorithm(algorithm)) return EVP_md5();
  return nullptr;
}

/// Returns "" if OpenSSL refuses the digest, as it refuses MD5 in FIPS mode.
std::string salted(std::string_view salt, std::string_view password, const EVP_MD* digest) {
  std::string input(salt);
  input += password;
  std::string out(salt);
  unsigned char sum[EVP_MAX_MD_SIZE];
  unsigned size = 0;
  if (EVP_Digest(input.data(), input.size(), sum, &size, digest, nullptr) != 1) return "";
  out.append(reinterpret_cast<const char*>(sum), size);
  return out;
}

/// $2b$ (or a, y), two digits of cost, 22 characters of salt and 31 of sum. A cost above 16 would
/// take minutes.
bool is_bcrypt(std::string_view hash) {
  if (hash.size() != 60 || hash.substr(0, 2) != "$2" || hash[3] != '$' || hash[6] != '$')
    return false;
  const char kind = hash[2];
  const int cost = (hash[4] - '0') * 10 + (hash[5] - '0');
  return (kind == 'a' || kind == 'b' || kind == 'y') && cost >= 4 && cost <= 16;
}

/// Returns the salt and the sum of a hash, or "" if it is not padded Base64.
std::string bytes_of_hash(const std::string& hash) {
  if (hash.size() % 4 != 0) return "";
  return base64_decode(hash).value_or("");
}

}  // namespace

bool password_matches(std::string_view hash, std::string_view algorithm,
                      std::string_view password) {
  const EVP_MD* digest = digest_of(algorithm);
  if (!digest) return false;
  const std::string stored = bytes_of_hash(std::string(hash));
  if (stored.size() != kSaltBytes + static_cast<size_t>(EVP_MD_size(digest))) return false;
  std::string given = salted(std::string_view(stored).substr(0, kSaltBytes), password, digest);
  return given.size() == stored.size() &&
         CRYPTO_memcmp(stored.data(), given.data(), stored.size()) == 0;
}

bool password_hash_valid(std::string_view hash, std::string_view algorithm) {
  if (is_slow_algorithm(algorithm)) return is_bcrypt(hash);
  const EVP_MD* digest = digest_of(algorithm);
  if (!digest) return false;
  if (hash.empty()) return true;
  return bytes_of_hash(std::string(hash)).size() ==
         kSaltBytes + static_cast<size_t>(EVP_MD_size(digest));
}

std::string hash_password(std::string_view password, std::string_view algorithm) {
  const EVP_MD* digest = digest_of(algorithm);
  if (!digest) return "";
  return base64_encode(salted(random_bytes(kSaltBytes), password, digest));
}

bool is_weak_algorithm(std::string_view algorithm) {
  return algorithm == "rabbit_password_hashing_md5";
}

bool is_slow_algorithm(std::string_view algorithm) {
  return algorithm == "bcrypt" || algorithm == "Bcrypt";
}

bool slow_password_matches(const std::string& hash, const std::string& password) {
  auto scratch = std::make_unique<crypt_data>();
  const char* made = crypt_r(password.c_str(), hash.c_str(), scratch.get());
  return is_bcrypt(hash) && made != nullptr && hash == made;
}

}  // namespace tarry
