#pragma once

#include <string>
#include <string_view>

#include "tarrymq/runtime/error_text.h"

// Names the cause of an error, so that failures can be counted by it (retry-spec 46).
namespace tarry {

/// Returns an error line with "*" in place of the ids, numbers and addresses that vary between
/// messages. Status codes stay. The result has at most 160 bytes.
std::string cause_of_line(std::string_view line);

/// Returns 12 hexadecimal digits that stand for a cause in any release.
std::string cause_id(std::string_view cause);

}  // namespace tarry
