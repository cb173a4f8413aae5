#pragma once

#include <string_view>

namespace tarry {

/// Returns the text without the spaces at its start and its end.
constexpr std::string_view without_spaces(std::string_view text) {
  while (text.starts_with(' ')) text.remove_prefix(1);
  while (text.ends_with(' ')) text.remove_suffix(1);
  return text;
}

}  // namespace tarry
