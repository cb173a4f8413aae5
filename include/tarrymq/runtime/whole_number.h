#pragma once

#include <charconv>
#include <optional>
#include <string_view>

namespace tarry {

/// Returns the integer that the whole of `text` spells, if it fits into T.
template <class T>
std::optional<T> whole_number(std::string_view text, int base = 10) {
  T number = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number, base);
  if (error != std::errc{} || end != text.data() + text.size()) return std::nullopt;
  return number;
}

}  // namespace tarry
