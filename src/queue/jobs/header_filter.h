#pragma once

#include <optional>
#include <string>

#include "tarrymq/runtime/bytes.h"

namespace tarry {

/// Returns true if a content header has the header `name`, and with `value` if one is given.
/// Integers and booleans are compared by their usual text.
bool header_matches(ByteSpan header, const std::string& name,
                    const std::optional<std::string>& value);

}  // namespace tarry
