#pragma once

#include <string>
#include <string_view>

// A name that a program reads from a file often ends with CR or LF. These characters are no part of
// the name of a queue or exchange, wherever a client uses it
// (docs/internals/protocol-decisions.md).

namespace tarry {

inline bool has_line_end(std::string_view name) {
  return name.find('\n') != std::string_view::npos || name.find('\r') != std::string_view::npos;
}

inline std::string without_line_ends(std::string_view name) {
  std::string clean(name);
  std::erase_if(clean, [](char c) { return c == '\r' || c == '\n'; });
  return clean;
}

}  // namespace tarry
