#pragma once

#include <optional>

#include "tarrymq/amqp/deduplication.h"
#include "tarrymq/queue/queue_settings.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

/// Returns true if the arguments ask for a type of retries, but give no first delay.
bool has_retry_type_alone(const FieldTable& arguments);

/// Checks the x-delayed-retry arguments and x-delivery-limit, and that the rest of the declaration
/// allows retries (retry-spec 3 to 5). It returns the first fault, or else fills in `settings`.
std::optional<ArgumentComplaint> check_retry_arguments(const QueueDeclare& declare,
                                                       QueueSettings& settings);

}  // namespace tarry
