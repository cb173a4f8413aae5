#pragma once

#include <string>
#include <string_view>

#include "tarrymq/runtime/printable.h"

namespace ctl {

using tarry::printable;
using tarry::printable_json;

/// Returns the number of terminal columns that printable text takes.
size_t display_width(std::string_view text);
/// Shortens printable text to at most `columns` columns. It cuts between characters and marks the
/// cut with an ellipsis.
std::string cut_to_width(std::string_view text, size_t columns);

}  // namespace ctl
