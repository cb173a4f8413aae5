#pragma once

// Abseil's functions for texts. Debian builds that library with a string_view of its own, so these
// pass the standard one on. All of them know only ASCII, whatever the locale is.

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace tarry {

inline constexpr std::string_view kWhiteSpace = " \t\r\n";

std::string in_lower_case(std::string_view text);
/// Removes spaces, tabs and line ends from the start and the end.
std::string_view without_white_space(std::string_view text);

/// Splits at each of the separators, and keeps empty parts. The parts borrow the text.
std::vector<std::string_view> split(std::string_view text, std::string_view separators);
/// Returns the parts without the white space around them, and leaves out the empty ones.
std::vector<std::string_view> items_of(std::string_view text, std::string_view separators);
/// Appends an item to a list that is being written.
void add_listed(std::string& list, std::string_view item, std::string_view between = ", ");

/// Returns FNV-1a. Its results are stored, so it must never change.
uint64_t stable_hash(std::string_view text);

/// Both add padding. The second has "-" and "_" in place of "+" and "/" (RFC 4648, section 5).
std::string base64_encode(std::string_view bytes);
std::string base64url_encode(std::string_view bytes);
/// Skips white space and needs no padding. Returns nothing if the text is not Base64.
std::optional<std::string> base64_decode(std::string_view text);
/// The same for both alphabets.
std::optional<std::string> base64url_decode(std::string_view text);

}  // namespace tarry
