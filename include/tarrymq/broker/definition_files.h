#pragma once

#include <memory>
#include <string>
#include <vector>

#include "tarrymq/runtime/result.h"

namespace tarry {

struct Definitions;

struct DefinitionFile {
  std::string path, text;
};

/// Reads files for one call of Broker::import_definitions. It needs no broker, so a start can
/// refuse a bad file before any data has changed. The error begins with the file's path.
Result<std::shared_ptr<Definitions>, std::string> parse_definition_files(
    const std::vector<DefinitionFile>& files);

}  // namespace tarry
