#include "tarrymq/runtime/text.h"

#include <absl/strings/ascii.h>
#include <absl/strings/escaping.h>
#include <absl/strings/str_replace.h>
#include <absl/strings/str_split.h>

namespace tarry {
namespace {

absl::string_view to_absl(std::string_view text) { return {text.data(), text.size()}; }
std::string_view from_absl(absl::string_view text) { return {text.data(), text.size()}; }

}  // namespace

std::string in_lower_case(std::string_view text) { return absl::AsciiStrToLower(to_absl(text)); }

std::string_view without_white_space(std::string_view text) {
  return from_absl(absl::StripAsciiWhitespace(to_absl(text)));
}

std::vector<std::string_view> split(std::string_view text, std::string_view separators) {
  std::vector<std::string_view> parts;
  if (text.empty()) return {text};  // Abseil finds no part in a view without an address.
  for (const auto part : absl::StrSplit(to_absl(text), absl::ByAnyChar(to_absl(separators))))
    parts.push_back(from_absl(part));
  return parts;
}

std::vector<std::string_view> items_of(std::string_view text, std::string_view separators) {
  std::vector<std::string_view> items;
  for (const auto part :
       absl::StrSplit(to_absl(text), absl::ByAnyChar(to_absl(separators)), absl::SkipWhitespace()))
    items.push_back(from_absl(absl::StripAsciiWhitespace(part)));
  return items;
}

void add_listed(std::string& list, std::string_view item, std::string_view between) {
  list.append(list.empty() ? "" : between).append(item);
}

uint64_t stable_hash(std::string_view text) {
  uint64_t hash = 0xcbf29ce484222325;
  for (const char c : text) hash = (hash ^ static_cast<uint8_t>(c)) * 0x100000001b3;
  return hash;
}

std::string base64_encode(std::string_view bytes) { return absl::Base64Escape(to_absl(bytes)); }

std::string base64url_encode(std::string_view bytes) {
  return absl::StrReplaceAll(base64_encode(bytes), {{"+", "-"}, {"/", "_"}});
}

std::optional<std::string> base64_decode(std::string_view text) {
  std::string bytes;
  if (!absl::Base64Unescape(to_absl(text), &bytes)) return std::nullopt;
  return bytes;
}

std::optional<std::string> base64url_decode(std::string_view text) {
  return base64_decode(absl::StrReplaceAll(to_absl(text), {{"-", "+"}, {"_", "/"}}));
}

}  // namespace tarry
