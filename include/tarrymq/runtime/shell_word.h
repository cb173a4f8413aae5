#pragma once

#include <algorithm>
#include <cctype>
#include <string>
#include <string_view>

namespace tarry {

/// Quotes a user's text, if need be, for a command that somebody may paste into a shell.
inline std::string shell_word(const std::string& text) {
  const auto is_plain = [](unsigned char c) {
    return std::isalnum(c) != 0 ||
           std::string_view("._-/,=").find(static_cast<char>(c)) != std::string_view::npos;
  };
  if (std::ranges::all_of(text, is_plain)) return text;
  std::string word = "'";
  for (const char c : text) word += c == '\'' ? "'\\''" : std::string(1, c);
  return word + "'";
}

}  // namespace tarry
