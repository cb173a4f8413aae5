#include "http/server/url.h"

#include <algorithm>

#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {

std::optional<Target> Target::parse(std::string_view target) {
  Target out;
  std::string of_uri;
  if (!target.starts_with('/')) {
    const auto uri = Uri::parse(target, kUrlForm);
    if (!uri || uri->user) return std::nullopt;  // Credentials do not belong there (RFC 9110, 4.2).
    out.authority = uri->shown.substr(uri->shown.rfind('/') + 1);
    target = of_uri = uri->path + uri->query;
  }
  if (target.starts_with('/')) target.remove_prefix(1);
  target = target.substr(0, target.find('#'));
  const size_t question = target.find('?');
  std::string_view path = target.substr(0, question);
  if (question != std::string_view::npos && !parse_query(target.substr(question + 1), out.query)) {
    return std::nullopt;
  }
  out.ends_with_slash = path.ends_with('/');
  if (out.ends_with_slash) path.remove_suffix(1);
  out.last_segment_as_sent = path.substr(path.rfind('/') + 1);
  if (path.empty()) return out;
  for (const std::string_view encoded : split(path, "/")) {
    auto segment = percent_decode(encoded, false);
    if (!segment) return std::nullopt;
    out.segments.push_back(std::move(*segment));
  }
  return out;
}

bool Target::remove_prefix(std::string_view prefix) {
  const std::vector<std::string_view> parts = items_of(prefix, "/");
  if (parts.empty()) return false;
  const auto [part, rest] = std::ranges::mismatch(parts, segments);
  if (part != parts.end()) return false;
  // The prefix /api must not hide the routes that begin with it.
  constexpr std::string_view kRoots[] = {"api", "assets", "oauth", "metrics"};
  const auto is_root = [&](std::string_view one) { return std::ranges::count(kRoots, one) > 0; };
  if (is_root(parts.front()) && rest != segments.end() && !is_root(*rest)) return false;
  segments.erase(segments.begin(), rest);
  return true;
}

}  // namespace tarry::http
