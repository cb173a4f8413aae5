#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace tarry {

/// One part of a scope, such as `orders-{team}-*`. It matches whole names.
class ScopePattern {
 public:
  /// Returns the text of a claim, or "".
  using Claims = std::function<std::string_view(std::string_view name)>;
  /// Returns nothing if a percent sign encodes nothing.
  static std::optional<ScopePattern> parse(std::string_view text, const Claims& claims);

  bool matches(std::string_view name, std::string_view vhost) const;
  /// Returns the pattern with the values of the claims in it.
  std::string text() const;
  size_t size() const { return symbols_.size(); }

 private:
  static constexpr char16_t kStar = 256, kVhost = 257;
  std::u16string symbols_;  // bytes, and these two
};

/// What a verified token allows. It never changes, so any thread may read it. A `right` is
/// configure, write or read.
struct TokenGrant {
  struct Permission {
    std::string right;
    ScopePattern vhost, name;
    std::optional<ScopePattern> key;
  };

  /// Adds a scope without its prefix. It returns null, or why the scope grants nothing.
  const char* add(std::string_view scope, const ScopePattern::Claims& claims);
  /// Returns the tags and permissions, written as scopes.
  std::vector<std::string> scopes() const;

  bool has_tag(std::string_view tag) const;
  bool may_use_api() const;
  bool opens(std::string_view vhost) const;
  bool allows(std::string_view right, std::string_view vhost, std::string_view name) const;
  /// As for a local user, every key of a topic exchange is allowed unless a scope names some.
  /// Without a `key`, it asks whether every key is allowed.
  bool allows_key(std::string_view right, std::string_view vhost, std::string_view exchange,
                  std::optional<std::string_view> key) const;

  std::string user, subject;  // Several subjects may have one name, and are different accounts.
  const char* hint = "";      // It ends a refusal, and names the setting that withholds a right.
  std::vector<std::string> tags;
  std::vector<Permission> permissions;
  uint64_t expires_ms = 0, ends_ms = 0;  // by the system's clock; the second includes the grace
};

/// Both return "" for a local user, who has no token.
inline const char* hint_of(const TokenGrant* token) { return token == nullptr ? "" : token->hint; }
inline std::string_view subject_of(const TokenGrant* token) {
  return token == nullptr ? std::string_view() : token->subject;
}

/// The outcome of a check. Its texts are printable, and never contain the token.
struct TokenCheck {
  enum class Fault : uint8_t { invalid, unknown_key, expired, unavailable };

  std::shared_ptr<const TokenGrant> grant{};  // null if the token is refused
  std::string problem{};
  Fault fault = Fault::invalid;
  std::vector<std::string> ignored{};  // the first scopes and claims that grant nothing, and why
};

/// Returns the token in a password, without white space or "Bearer" before it. It returns "" if the
/// password does not have the form of a signed JWT.
std::string_view token_in(std::string_view password);

}  // namespace tarry
