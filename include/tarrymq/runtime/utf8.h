#pragma once

#include <boost/locale/utf.hpp>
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
  namespace utf = boost::locale::utf;
  auto next = text.begin();
  const utf::code_point code = utf::utf_traits<char>::decode(next, text.end());
  if (code == utf::illegal || code == utf::incomplete) return {};
  return {code, static_cast<size_t>(next - text.begin())};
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
