#pragma once

#include <string>
#include <string_view>

namespace tarry {

/// `hash` is base64(salt4 + sha256(salt4 + password)), or the same with SHA-512 or MD5, as RabbitMQ
/// stores it. Nothing else matches. The comparison takes the same time wherever the two differ.
bool password_matches(std::string_view hash, std::string_view algorithm, std::string_view password);
/// Such a hash can be imported, but the broker makes none and replaces it at the first login.
bool is_weak_algorithm(std::string_view algorithm);
/// Takes a tenth of a second or more, on purpose: not on a shard. See slow_hashes.h.
bool is_slow_algorithm(std::string_view algorithm);
bool slow_password_matches(const std::string& hash, const std::string& password);
inline constexpr const char* kKnownAlgorithms =
    "rabbit_password_hashing_sha256, rabbit_password_hashing_sha512 and, for imported hashes, "
    "rabbit_password_hashing_md5 and bcrypt";
/// What is stored must be something that can match: base64 of the right length for the algorithm,
/// or "".
bool password_hash_valid(std::string_view hash, std::string_view algorithm);

}  // namespace tarry
