#include "http/server/url.h"

#include <algorithm>
#include <cctype>

namespace tarry::http {
namespace {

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
  out.ends_with_slash = path.ends_with('/');
  if (out.ends_with_slash) path.remove_suffix(1);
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
