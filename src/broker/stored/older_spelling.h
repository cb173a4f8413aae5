#pragma once

// Releases before 0.19 do not start with a queue that has retries and the delivery limit -1, or a
// retry type without a first delay. Such arguments are stored in a spelling to which those releases
// give the same meaning, so that they need no storage format (docs/internals/storage-versions.md).

#include "tarrymq/amqp/field_table.h"

namespace tarry {

/// Leaves all other arguments as they are.
void spell_for_older_releases(FieldTable& arguments);
/// Undoes that. Whatever a client has declared, valid arguments stay valid.
void spell_as_declared(FieldTable& arguments);

}  // namespace tarry
