#pragma once

#include <string>
#include <string_view>

#include "broker/stored/definition_codec.h"

namespace tarry::definition {

struct Decoded {
  Parsed key;
  FieldTable table;
};

/// Decodes a stored definition if this version understands all of it. A field that the broker
/// ignored would be lost at the next write, so it is an error. The error names the object, what is
/// unknown about it, and the format version.
Result<Decoded, std::string> decode(std::string_view key, std::string_view value);

}  // namespace tarry::definition
