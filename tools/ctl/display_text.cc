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
};

/// The broker's texts are UTF-8 whatever the user's locale is, so this uses a locale of its own.
Character first_character(std::string_view text) {
  const auto [code, size_bytes] = tarry::first_character(text);
  static const locale_t kUtf8 = newlocale(LC_CTYPE_MASK, "C.UTF-8", nullptr);
  if (size_bytes <= 1) return {};
  if (kUtf8 == nullptr) return {size_bytes};
  const locale_t before = uselocale(kUtf8);
  const int columns = wcwidth(static_cast<wchar_t>(code));
  uselocale(before);
  return {size_bytes, columns < 0 ? 1 : static_cast<size_t>(columns)};
}

}  // namespace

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
  if (display_width(text) <= columns || has_command(text)) return std::string(text);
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
