#pragma once

#include <string>
#include <string_view>
#include <system_error>

#include "tarrymq/runtime/printable.h"

namespace tarry {

/// Describes a value of errno.
inline std::string error_text(int error) { return std::generic_category().message(error); }

/// Makes a peer's text short and harmless enough for a log line.
inline std::string peer_text(std::string_view text) {
  constexpr size_t kBytesMax = 200;
  return printable(text, kBytesMax);
}

}  // namespace tarry
