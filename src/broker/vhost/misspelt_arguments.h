#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/session/vhost_port.h"

// Unknown queue arguments are normally ignored, but a misspelt retry or flow argument would
// silently leave a queue without its retries or its order. This is not part of check_queue(),
// because queues that are already stored with such an argument must still open.

namespace tarry {

/// Returns a text that names the nearest retry or flow argument, if `argument` only looks like one.
std::optional<std::string> spelling_hint(std::string_view argument);

/// Returns 406 for such an argument. Those in `stored`, the arguments of the queue that is
/// being redeclared, are accepted so that the program that created the queue keeps working.
Result<void, PeerError> check_spelling(const std::string& vhost, const QueueDeclare& declare,
                                       const FieldTable& stored);

}  // namespace tarry
