#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/session/vhost_port.h"

// Unknown queue arguments are stored and ignored. A misspelt retry argument is refused instead,
// but not by check_queue(), because queues that are already stored with one must still open. A name
// near any other argument may be a program's own, so it only gets a hint.

namespace tarry {

/// Returns a text that names the nearest retry argument, if `argument` only looks like one.
std::optional<std::string> retry_misspelling(std::string_view argument);

/// Returns 406 for such an argument. Those in `stored`, the arguments of the queue that is
/// being redeclared, are accepted so that the program that created the queue keeps working.
Result<void, PeerError> check_spelling(const std::string& vhost, const QueueDeclare& declare,
                                       const FieldTable& stored);

/// Returns a sentence for each of the first few arguments that only look like known ones,
/// and for a retry type alone, unless the queue `gets_delays` from another source.
std::vector<std::string> argument_hints(const FieldTable& arguments, bool gets_delays = false);
/// Logs those hints, but only a few in each period. Any thread may call it.
void log_argument_hints(const std::string& vhost, const std::string& queue,
                        const FieldTable& arguments);

}  // namespace tarry
