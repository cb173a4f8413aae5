#pragma once

#include <string>
#include <string_view>

namespace ctl {

/// Replaces with '?' the characters that would move the cursor, start an escape sequence or reverse
/// the text, and bytes that are not UTF-8.
std::string printable(std::string_view text);
/// Returns the number of terminal columns that printable text takes.
size_t display_width(std::string_view text);
/// Shortens printable text to at most `columns` columns. It cuts between characters and marks the
/// cut with an ellipsis.
std::string cut_to_width(std::string_view text, size_t columns);

}  // namespace ctl
