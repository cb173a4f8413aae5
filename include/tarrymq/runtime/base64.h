#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace tarry {

/// Both add padding. The second has "-" and "_" in place of "+" and "/" (RFC 4648, section 5).
std::string base64_encode(std::string_view bytes);
std::string base64url_encode(std::string_view bytes);
/// Skips line breaks and needs no padding. Returns nothing if the text is not Base64.
std::optional<std::string> base64_decode(std::string_view text);
/// The same for both alphabets.
std::optional<std::string> base64url_decode(std::string_view text);

}  // namespace tarry
