#pragma once

#include <cstdint>

#include "tarrymq/amqp/field_table.h"

namespace tarry {

/// What the arguments of a definition claim of process_memory.definitions. It is several times
/// their size, because storing, listing and deleting a definition copy them.
uint64_t claim_of_arguments(const FieldTable& arguments);

}  // namespace tarry
