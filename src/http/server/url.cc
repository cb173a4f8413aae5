#include "http/server/url.h"

#include <algorithm>
#include <cctype>

namespace tarry::http {
namespace {

int hex_digit(char c) {
  if (c >= '0' && c <= '9') return c - '0';
  if (c >= 'a' && c <= 'f') return c - 'a' + 10;
  if (c >= 'A' && c <= 'F') return c - 'A' + 10;
  return -1;
}

bool parse_query(std::string_view text, QueryPairs& out) {
  while (!text.empty()) {
    const size_t end = text.find('&');
    const std::string_view pair = text.substr(0, end);
    text = end == std::string_view::npos ? std::string_view{} : text.substr(end + 1);
    if (pair.empty()) continue;
    const size_t equals = pair.find('=');
    auto name = percent_decode(pair.substr(0, equals), true);
    auto value = percent_decode(
        equals == std::string_view::npos ? std::string_view{} : pair.substr(equals + 1), true);
    if (!name || !value) return false;
    out.emplace_back(std::move(*name), std::move(*value));
  }
  return true;
}

/// Removes "http://host:port" from the front of an absolute URI, and returns the host and port.
std::optional<std::string_view> take_authority(std::string_view& uri) {
  for (const std::string_view scheme : {"http://", "https://"}) {
    const auto lower = [](unsigned char c) { return std::tolower(c); };
    if (!std::ranges::equal(uri.substr(0, scheme.size()), scheme, {}, lower)) continue;
    uri.remove_prefix(scheme.size());
    const std::string_view authority = uri.substr(0, uri.find_first_of("/?#"));
    uri.remove_prefix(authority.size());
    // RFC 9110, 4.2: the host must not be empty, and credentials do not belong in the URI.
    if (authority.empty() || authority.find('@') != std::string_view::npos) return std::nullopt;
    return authority;
  }
  return std::nullopt;
}

}  // namespace

std::optional<std::string> percent_decode(std::string_view text, bool plus_is_space) {
  std::string out;
  out.reserve(text.size());
  for (size_t i = 0; i < text.size(); ++i) {
    if (text[i] == '%') {
      if (i + 2 >= text.size()) return std::nullopt;
      const int high = hex_digit(text[i + 1]), low = hex_digit(text[i + 2]);
      if (high < 0 || low < 0) return std::nullopt;
      out.push_back(static_cast<char>(high << 4 | low));
      i += 2;
    } else {
      out.push_back(plus_is_space && text[i] == '+' ? ' ' : text[i]);
    }
  }
  return out;
}

std::string percent_encode(std::string_view text) {
  constexpr std::string_view kHex = "0123456789ABCDEF";
  std::string out;
  for (const char c : text) {
    const auto u = static_cast<unsigned char>(c);
    if ((u >= '0' && u <= '9') || (u >= 'a' && u <= 'z') || (u >= 'A' && u <= 'Z') || u == '-' ||
        u == '.' || u == '_' || u == '~') {
      out.push_back(c);
    } else {
      out += {'%', kHex[u >> 4], kHex[u & 15]};
    }
  }
  return out;
}

std::optional<Target> Target::parse(std::string_view target) {
  Target out;
  if (target.starts_with('/')) {
    target.remove_prefix(1);
  } else {
    const auto authority = take_authority(target);
    if (!authority) return std::nullopt;
    out.authority = *authority;
    if (target.starts_with('/')) target.remove_prefix(1);
  }
  target = target.substr(0, target.find('#'));
  const size_t question = target.find('?');
  std::string_view path = target.substr(0, question);
  if (question != std::string_view::npos && !parse_query(target.substr(question + 1), out.query)) {
    return std::nullopt;
  }
  if (!path.empty() && path.back() == '/') path.remove_suffix(1);
  out.last_segment_as_sent = path.substr(path.rfind('/') + 1);
  while (!path.empty()) {
    const size_t slash = path.find('/');
    auto segment = percent_decode(path.substr(0, slash), false);
    if (!segment) return std::nullopt;
    out.segments.push_back(std::move(*segment));
    if (slash == std::string_view::npos) break;
    path = path.substr(slash + 1);
  }
  return out;
}

}  // namespace tarry::http
