#pragma once

#include <cstddef>
#include <string>

#include "tarrymq/runtime/bytes.h"

namespace tarry {

/// Returns a content header payload of at most `bytes_max` bytes for one that is larger, because
/// AMQP cannot split a header over several frames. Only the header table changes, in the order that
/// docs/reference/compatibility.md describes. `bytes_max` must be at least the payload of the
/// smallest frame, which always has room for the other properties.
std::string shortened_header(ByteSpan header_payload, size_t bytes_max);

}  // namespace tarry
