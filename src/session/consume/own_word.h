#pragma once

#include "tarrymq/amqp/route.h"
#include "tarrymq/runtime/retry_names.h"

namespace tarry {

/// True if a publish with this route settles a delivery (retry-spec 35).
inline bool is_own_word_route(ByteSpan route) { return route_has_exchange(route, kRetryExchange); }

}  // namespace tarry
