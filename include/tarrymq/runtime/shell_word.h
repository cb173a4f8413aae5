// Writes and finds the commands that somebody may paste into a shell.
#pragma once

#include <algorithm>
#include <cctype>
#include <string>
#include <string_view>

#include "tarrymq/runtime/printable.h"

namespace tarry {

/// Quotes a user's text, if need be. The result is printable, so no log or terminal changes it. No
/// shell can pass a null byte.
inline std::string shell_word(std::string_view text) {
  const auto is_plain = [](char c) {
    return std::isalnum(static_cast<unsigned char>(c)) != 0 ||
           std::string_view("._-/,=").find(c) != std::string_view::npos;
  };
  // zsh expands a word that begins with =.
  if (!text.empty() && text.front() != '=' && std::ranges::all_of(text, is_plain))
    return std::string(text);
  std::string word;
  if (printable(text) == text) {
    for (const char c : text) word += c == '\'' ? "'\\''" : std::string(1, c);
    return "'" + word + "'";
  }
  // Debian's sh lacks $'...', so that is only for final line ends, which $(...) would drop.
  std::string ending;
  for (; text.ends_with('\n'); text.remove_suffix(1)) ending += "$'\\n'";
  for (const char c : text) {
    const auto digit = [c](int shift) { return "01234567"[static_cast<uint8_t>(c) >> shift & 7]; };
    const bool stays = is_plain(c) && (c != '-' || !word.empty());
    word += stays ? std::string(1, c) : std::string{'\\', digit(6), digit(3), digit(0)};
  }
  return "\"$(printf '" + word + "')\"" + ending;
}

/// Returns an option with a value that cannot pass for another option.
inline std::string shell_option(std::string_view name, std::string_view value) {
  return std::string(name) + (value.starts_with('-') ? "=" : " ") + shell_word(value);
}

/// Does the same for a first argument, which no option may follow. To CLI11, ++ ends a command.
inline std::string shell_argument(std::string_view value) {
  return (value.starts_with('-') || value == "++" ? "-- " : "") + shell_word(value);
}

/// Returns where a text's first command begins, or npos. From there on it must be neither cut nor
/// broken into lines, because the first part of a command may be one that does something else.
inline size_t command_start(std::string_view text) {
  return std::min(text.find("tarrymqctl "), text.find("tarrymq --"));
}

}  // namespace tarry
