#pragma once

#include <cstddef>
#include <cstdint>
#include <string_view>

namespace tarry {

struct Utf8Character {
  uint32_t code = 0;
  size_t size_bytes = 0;  // It is 0 if the bytes are not a character.
};

/// Decodes the start of a text that is not empty. It follows RFC 3629, which allows no overlong
/// forms and no surrogates.
inline Utf8Character first_character(std::string_view text) {
  const auto octet = [&](size_t i) { return static_cast<unsigned char>(text[i]); };
  const unsigned char lead = octet(0);
  if (lead < 0x80) return {lead, 1};
  const size_t more = lead >= 0xf0 ? 3 : lead >= 0xe0 ? 2 : 1;
  if (lead < 0xc2 || lead > 0xf4 || text.size() <= more) return {};
  const unsigned char least = lead == 0xe0 ? 0xa0 : lead == 0xf0 ? 0x90 : 0x80;
  const unsigned char most = lead == 0xed ? 0x9f : lead == 0xf4 ? 0x8f : 0xbf;
  if (octet(1) < least || octet(1) > most) return {};
  uint32_t code = lead & (0x3fU >> more);
  for (size_t n = 1; n <= more; ++n) {
    if ((octet(n) & 0xc0) != 0x80) return {};
    code = code << 6 | (octet(n) & 0x3fU);
  }
  return {code, more + 1};
}

inline bool is_utf8(std::string_view text) {
  while (!text.empty()) {
    const size_t size_bytes = first_character(text).size_bytes;
    if (size_bytes == 0) return false;
    text.remove_prefix(size_bytes);
  }
  return true;
}

/// Returns at most the first `bytes_max` bytes of `text`, without ending inside a character. If the
/// text is not UTF-8, the result may be up to three bytes shorter than it has to be.
inline std::string_view utf8_prefix(std::string_view text, size_t bytes_max) {
  if (text.size() <= bytes_max) return text;
  const auto continues = [&](size_t i) {
    return (static_cast<unsigned char>(text[i]) & 0xc0) == 0x80;
  };
  size_t end = bytes_max;
  while (end > 0 && bytes_max - end < 3 && continues(end)) --end;
  return text.substr(0, end);
}

}  // namespace tarry
