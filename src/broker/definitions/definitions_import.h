#pragma once

#include <memory>

#include "broker/core.h"
#include "tarrymq/broker/management.h"

namespace tarry {

class ManagementFace;
struct Definitions;

/// Creates or updates the objects, and answers when they are stored and in force. It compiles
/// patterns on the calling thread, which should not be a shard. The import uses up `definitions`.
void apply_definitions(Core& core, ManagementFace& management,
                       std::shared_ptr<Definitions> definitions, Answer<ImportReport> answer);

}  // namespace tarry
