#include "tarrymq/oauth/grant.h"

#include <algorithm>

#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"

namespace tarry {

std::optional<ScopePattern> ScopePattern::parse(std::string_view text, const Claims& claims) {
  constexpr size_t kClaimBytesMax = 256;  // No name is as long, so the rest makes no difference.
  ScopePattern pattern;
  const auto add = [&pattern](std::string_view literal) {
    for (const char byte : literal) pattern.symbols_ += static_cast<unsigned char>(byte);
  };
  for (size_t used = 1; !text.empty(); text.remove_prefix(used)) {
    used = 1;
    const size_t close = text[0] == '{' ? text.find('}') : std::string_view::npos;
    const std::string_view name = close == std::string_view::npos ? "" : text.substr(1, close - 1);
    if (text[0] == '*') {
      if (!pattern.symbols_.ends_with(kStar)) pattern.symbols_ += kStar;
    } else if (text[0] == '%') {
      used = 3;
      const auto byte = percent_decode(text.substr(0, used), false);
      if (!byte) return std::nullopt;
      add(*byte);
    } else if (name == "vhost") {
      pattern.symbols_ += kVhost;
      used = close + 1;
    } else if (const std::string_view value = name.empty() ? "" : claims(name); !value.empty()) {
      add(value.substr(0, kClaimBytesMax));
      used = close + 1;
    } else {
      add(text.substr(0, 1));  // Without its claim, {team}* must not become a lone star.
    }
  }
  return pattern;
}

bool ScopePattern::matches(std::string_view name, std::string_view vhost) const {
  size_t next = 0, after_star = 0;
  std::string_view at_star;
  while (next < symbols_.size() || !name.empty()) {
    if (next < symbols_.size()) {
      const char16_t symbol = symbols_[next++];
      if (symbol == kStar) {
        if (next == symbols_.size()) return true;
        after_star = next;
        at_star = name;
        continue;
      }
      const char byte = static_cast<char>(symbol);
      const std::string_view wanted = symbol == kVhost ? vhost : std::string_view(&byte, 1);
      if (name.starts_with(wanted)) {
        name.remove_prefix(wanted.size());
        continue;
      }
    }
    // The last star takes one more byte.
    if (at_star.empty()) return false;
    at_star.remove_prefix(1);
    name = at_star;
    next = after_star;
  }
  return true;
}

std::string ScopePattern::text() const {
  std::string out;
  for (const char16_t symbol : symbols_) {
    const char byte = static_cast<char>(symbol);
    out += symbol == kStar    ? "*"
           : symbol == kVhost ? "{vhost}"
                              : percent_encode({&byte, 1}, "@:#+{}");
  }
  return out;
}

const char* TokenGrant::add(std::string_view scope, const ScopePattern::Claims& claims) {
  const std::string_view word = scope.substr(0, scope.find(':'));
  scope.remove_prefix(std::min(word.size() + 1, scope.size()));
  if (word == "tag") {
    constexpr std::string_view kTags[] = {"administrator", "monitoring", "policymaker",
                                          "management", "impersonator"};
    if (std::ranges::count(kTags, scope) == 0)
      return "the tags are management, policymaker, monitoring, administrator and impersonator";
    tags.emplace_back(scope);
    return nullptr;
  }
  if (word != "configure" && word != "write" && word != "read")
    return "a scope begins with configure:, write:, read: or tag:";
  const std::vector<std::string_view> texts = split(scope, "/");
  if (texts.size() < 2 || texts.size() > 3 || texts[0].empty())
    return "expected VHOST/NAME or VHOST/NAME/KEY, with %2F for a slash within one of them";
  std::optional<ScopePattern> parts[3];
  for (size_t i = 0; i < texts.size(); ++i) {
    parts[i] = ScopePattern::parse(texts[i], claims);
    if (!parts[i]) return "a percent sign must be written as %25";
  }
  permissions.push_back({std::string(word), *parts[0], *parts[1], parts[2]});
  return nullptr;
}

std::vector<std::string> TokenGrant::scopes() const {
  std::vector<std::string> out;
  out.reserve(tags.size() + permissions.size());
  for (const std::string& tag : tags) out.push_back("tag:" + tag);
  for (const Permission& one : permissions) {
    out.push_back(one.right + ":" + one.vhost.text() + "/" + one.name.text() +
                  (one.key ? "/" + one.key->text() : ""));
  }
  return out;
}

bool TokenGrant::has_tag(std::string_view tag) const { return std::ranges::count(tags, tag) > 0; }

bool TokenGrant::may_use_api() const { return tags.size() > (has_tag("impersonator") ? 1 : 0); }

bool TokenGrant::opens(std::string_view vhost) const {
  return std::ranges::any_of(
      permissions, [vhost](const Permission& one) { return one.vhost.matches(vhost, vhost); });
}

namespace {

bool covers(const TokenGrant::Permission& one, std::string_view right, std::string_view vhost,
            std::string_view name) {
  return one.right == right && one.vhost.matches(vhost, vhost) && one.name.matches(name, vhost);
}

}  // namespace

bool TokenGrant::allows(std::string_view right, std::string_view vhost,
                        std::string_view name) const {
  return std::ranges::any_of(
      permissions, [&](const Permission& one) { return covers(one, right, vhost, name); });
}

bool TokenGrant::allows_key(std::string_view right, std::string_view vhost,
                            std::string_view exchange, std::optional<std::string_view> key) const {
  bool is_limited = false;
  for (const Permission& one : permissions) {
    if (!one.key || !covers(one, right, vhost, exchange)) continue;
    if (key ? one.key->matches(*key, vhost) : one.key->text() == "*") return true;
    is_limited = true;
  }
  return !is_limited;
}

std::string_view token_in(std::string_view password) {
  constexpr std::string_view kScheme = "bearer ";
  std::string_view text = without_white_space(password);
  if (in_lower_case(text.substr(0, kScheme.size())) == kScheme)
    text = without_white_space(text.substr(kScheme.size()));
  return text.starts_with("ey") && std::ranges::count(text, '.') == 2 ? text : "";
}

}  // namespace tarry
