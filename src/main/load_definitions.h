#pragma once

#include <memory>
#include <string>

#include "tarrymq/broker/definition_files.h"

namespace tarry {

/// Reads what the setting load_definitions names: a file, or the JSON files of a directory in the
/// order of their names. The error names the file and the cause.
Result<std::shared_ptr<Definitions>, std::string> read_definitions_at(const std::string& path);

}  // namespace tarry
