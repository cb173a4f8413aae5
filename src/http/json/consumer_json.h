#pragma once

#include <vector>

#include "http/api/api.h"
#include "http/api/listing.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {

/// Consumers as RabbitMQ shows them, with the connection they are on.
Listing consumer_listing(Context& context, std::vector<ConsumerView> views);
/// The same for the consumers of one queue.
Listing consumer_listing(Context& context, const QueueInfo& queue,
                         std::vector<ConsumerInfo> consumers);

}  // namespace tarry::http
