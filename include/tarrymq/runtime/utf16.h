#pragma once

#include <boost/locale/utf.hpp>
#include <iterator>
#include <optional>
#include <string>
#include <string_view>

namespace tarry {

/// Converts a document that was saved as UTF-16, as Windows PowerShell does, to UTF-8 without a
/// byte order mark. The document must begin with such a mark or with an ASCII character. Returns
/// nothing if the bytes are not valid UTF-16.
inline std::optional<std::string> utf8_from_utf16(std::string_view bytes) {
  namespace utf = boost::locale::utf;
  if (bytes.size() < 2 || bytes.size() % 2 != 0) return std::nullopt;
  const bool little_endian = bytes.starts_with("\xff\xfe") || bytes[1] == '\0';
  if (!little_endian && !bytes.starts_with("\xfe\xff") && bytes[0] != '\0') return std::nullopt;
  std::u16string units;
  units.reserve(bytes.size() / 2);
  for (size_t i = 0; i < bytes.size(); i += 2) {
    const unsigned low = static_cast<unsigned char>(bytes[little_endian ? i : i + 1]);
    const unsigned high = static_cast<unsigned char>(bytes[little_endian ? i + 1 : i]);
    units.push_back(static_cast<char16_t>(high << 8 | low));
  }
  std::string out;
  for (auto at = units.cbegin() + (units.front() == 0xfeff ? 1 : 0); at != units.cend();) {
    const utf::code_point code = utf::utf_traits<char16_t>::decode(at, units.cend());
    if (code == 0 || code == utf::illegal || code == utf::incomplete) return std::nullopt;
    utf::utf_traits<char>::encode(code, std::back_inserter(out));
  }
  return out;
}

}  // namespace tarry
