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
  if (path.ends_with('/')) path.remove_suffix(1);
  out.last_segment_as_sent = path.substr(path.rfind('/') + 1);
  if (path.empty()) return out;
  for (const std::string_view encoded : split(path, "/")) {
    auto segment = percent_decode(encoded, false);
    if (!segment) return std::nullopt;
    out.segments.push_back(std::move(*segment));
  }
  return out;
}

}  // namespace tarry::http
