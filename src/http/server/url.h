#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/io/uri.h"

namespace tarry::http {

/// A request target taken apart. The path is split at its slashes first and then decoded, so a
/// segment may hold any character, slashes included ("%2F" is the vhost "/"), and ".." is a name
/// like any other.
struct Target {
  std::vector<std::string>
      segments;  // "/api/queues/%2F/a" gives api, queues, /, a; one trailing slash is ignored
  QueryPairs query;
  std::string authority;             // the host and port of an absolute URI; otherwise empty
  std::string last_segment_as_sent;  // before it was decoded
  bool ends_with_slash = false;

  /// Takes a path or an absolute http or https URI (RFC 9112, 3.2). Returns nothing for any other
  /// form, and if a percent sign is misplaced.
  static std::optional<Target> parse(std::string_view target);
  /// Removes the segments of `prefix` if the path begins with them, and returns whether it did.
  bool remove_prefix(std::string_view prefix);
};

}  // namespace tarry::http
