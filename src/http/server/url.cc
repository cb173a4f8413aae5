#include "http/server/url.h"

#include <algorithm>

#include "tarrymq/io/uri.h"

namespace tarry::http {

std::vector<std::string_view> words_of(std::string_view text, char separator) {
  std::vector<std::string_view> words;
  for (; !text.empty(); text.remove_prefix(std::min(words.back().size() + 1, text.size())))
    words.push_back(text.substr(0, text.find(separator)));
  return words;
}

std::optional<Target> Target::parse(std::string_view target) {
  Target out;
  if (!target.starts_with('/')) {
    const UriParts uri = UriParts::split(target);
    // RFC 9110, 4.2: the host must not be empty, and credentials do not belong in the URI.
    if ((uri.scheme != "http" && uri.scheme != "https") || uri.server.empty() || uri.login)
      return std::nullopt;
    out.authority = uri.server;
    target.remove_prefix(static_cast<size_t>(uri.server.data() - target.data()) +
                         uri.server.size());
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
  for (const std::string_view encoded : words_of(path, '/')) {
    auto segment = percent_decode(encoded, false);
    if (!segment) return std::nullopt;
    out.segments.push_back(std::move(*segment));
  }
  return out;
}

}  // namespace tarry::http
