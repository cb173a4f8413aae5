#pragma once

#include <vector>

#include "http/api/api.h"
#include "tarrymq/broker/management/connections.h"

namespace tarry::http {

/// Consumers as RabbitMQ shows them, with the connection they are on.
Json consumers_json(Context& context, const std::vector<ConsumerView>& consumers);

}  // namespace tarry::http
