#pragma once

#include <fmt/core.h>

#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>

#include "tarrymq/runtime/utf8.h"

namespace tarry {

/// Whether a character can end a line, start an escape sequence or reverse the text after it.
constexpr bool controls_display(uint32_t code) {
  return code < 0x20 || (code >= 0x7f && code < 0xa0) || (code >= 0x2028 && code <= 0x202e) ||
         (code >= 0x2066 && code <= 0x2069);
}

/// Returns users' text as one line of UTF-8 that is safe in a log and on a terminal. Each byte of a
/// character that controls the display, and each byte that is not UTF-8, becomes \xNN. A result
/// above `bytes_max`, which must be at least 64, loses its middle: a message often ends in its
/// cause.
inline std::string printable(std::string_view text, size_t bytes_max = SIZE_MAX) {
  std::string out;
  for (std::string_view rest = text; !rest.empty();) {
    const Utf8Character next = first_character(rest);
    const bool plain = next.size_bytes != 0 && !controls_display(next.code);
    const auto byte = static_cast<unsigned char>(rest.front());
    if (plain)
      out += rest.substr(0, next.size_bytes);
    else
      out += fmt::format("\\x{:02x}", byte);
    rest.remove_prefix(plain ? next.size_bytes : 1);
  }
  if (out.size() <= bytes_max) return out;
  const std::string mark = "[... " + std::to_string(text.size()) + " bytes in all ...]";
  const size_t half = (bytes_max - mark.size()) / 2;
  size_t tail = out.size() - half;
  while (first_character(std::string_view(out).substr(tail)).size_bytes == 0) ++tail;
  return std::string(utf8_prefix(out, half)) + mark + out.substr(tail);
}

/// Returns a JSON document with the same value that is safe on a terminal. JSON itself escapes only
/// the controls of ASCII.
inline std::string printable_json(std::string_view json) {
  std::string out;
  while (true) {
    const auto plain = std::ranges::find_if(json, [](unsigned char c) { return c >= 0x7f; });
    out.append(json.begin(), plain);
    json = {plain, json.end()};
    if (json.empty()) return out;
    const auto [code, size_bytes] = first_character(json);
    if (size_bytes == 0)
      out += "\\ufffd";
    else if (!controls_display(code))
      out += json.substr(0, size_bytes);
    else
      out += fmt::format("\\u{:04x}", code);
    json.remove_prefix(size_bytes == 0 ? 1 : size_bytes);
  }
}

}  // namespace tarry
