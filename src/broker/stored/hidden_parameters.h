#pragma once

#include <string>

#include "broker/core.h"
#include "broker/stored/definition_codec.h"

namespace tarry {

/// Some parts store their records as parameters that no user sees, which needs no storage format.
/// This gives such a definition to its part at the start. Returns false for any other.
bool restore_hidden_parameter(Core& core, const std::string& key, const definition::Parsed& parsed,
                              const FieldTable& table);
/// Keeps those of a queue that comes back.
void keep_hidden_parameters(Core& core, QueueId id, const QueueIdentity& identity,
                            const QueueEntry& entry);
void keep_hidden_parameters_of_trash(Core& core, QueueId id);
void erase_unused_hidden_parameters(Core& core, DefinitionBatch& batch);

}  // namespace tarry
