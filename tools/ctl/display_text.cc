#include "ctl/display_text.h"

#include <clocale>
#include <cwchar>

namespace ctl {
namespace {

constexpr std::string_view kEllipsis = "\xE2\x80\xA6";
constexpr std::string_view kZeroWidthJoiner = "\xE2\x80\x8D";

struct Character {
  size_t size_bytes = 1;
  size_t columns = 1;
  bool is_printable = false;
};

bool is_control(wchar_t code) {
  const bool changes_direction =
      (code >= 0x202A && code <= 0x202E) || (code >= 0x2066 && code <= 0x2069);
  return code < 0x20 || (code >= 0x7F && code < 0xA0) || changes_direction;
}

/// The broker's texts are UTF-8 whatever the user's locale is, so this uses a locale of its own.
Character first_character(std::string_view text) {
  const auto lead = static_cast<unsigned char>(text.front());
  if (lead < 0x80) return {.is_printable = !is_control(lead)};
  static const locale_t kUtf8 = newlocale(LC_CTYPE_MASK, "C.UTF-8", nullptr);
  if (kUtf8 == nullptr) return {.is_printable = true};
  const locale_t before = uselocale(kUtf8);
  wchar_t code = 0;
  std::mbstate_t state{};
  const size_t size_bytes = std::mbrtowc(&code, text.data(), text.size(), &state);
  const int columns = wcwidth(code);
  uselocale(before);
  if (size_bytes > text.size()) return {};
  return {size_bytes, columns < 0 ? 1 : static_cast<size_t>(columns), !is_control(code)};
}

}  // namespace

std::string printable(std::string_view text) {
  std::string out;
  while (!text.empty()) {
    const Character character = first_character(text);
    out += character.is_printable ? text.substr(0, character.size_bytes) : "?";
    text.remove_prefix(character.size_bytes);
  }
  return out;
}

size_t display_width(std::string_view text) {
  size_t columns = 0;
  while (!text.empty()) {
    const Character character = first_character(text);
    columns += character.columns;
    text.remove_prefix(character.size_bytes);
  }
  return columns;
}

std::string cut_to_width(std::string_view text, size_t columns) {
  if (display_width(text) <= columns) return std::string(text);
  size_t end = 0;
  for (size_t used = 0; end < text.size();) {
    const Character character = first_character(text.substr(end));
    used += character.columns;
    if (used >= columns) break;  // The ellipsis needs the last column.
    end += character.size_bytes;
  }
  std::string_view kept = text.substr(0, end);
  if (kept.ends_with(kZeroWidthJoiner)) kept.remove_suffix(kZeroWidthJoiner.size());
  return std::string(kept).append(kEllipsis);
}

}  // namespace ctl
