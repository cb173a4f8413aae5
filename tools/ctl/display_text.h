#pragma once

#include <string>
#include <string_view>

#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/shell_word.h"

namespace ctl {

using tarry::printable;
using tarry::printable_json;

inline bool has_command(std::string_view text) { return tarry::command_start(text) != text.npos; }
/// Returns the number of terminal columns that printable text takes.
size_t display_width(std::string_view text);
/// Shortens printable text to at most `columns` columns. It cuts between characters and marks the
/// cut with an ellipsis. A text with a command stays whole, and the terminal continues its line.
std::string cut_to_width(std::string_view text, size_t columns);

}  // namespace ctl
