#pragma once

#include <optional>
#include <string>
#include <vector>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/queue/dead_letter_sink.h"

namespace tarry {

/// A queue in which a message has failed, if its headers tell the truth.
struct NamedOrigin {
  std::string queue;
  std::optional<RouteParts> route;  // by which it came there; it points into the header
};

/// Returns where a redrive would send a message from the queue `holder`, by its x-death and by
/// the headers of a framework. `router` may be null, and otherwise belongs to the calling shard.
std::vector<NamedOrigin> named_origins(const QueueIdentity& holder, DeadLetterSink* router,
                                       ByteSpan route, const PropertiesView& properties);

}  // namespace tarry
