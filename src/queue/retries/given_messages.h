#pragma once

#include <functional>
#include <span>

#include "queue/queue_parts.h"
#include "tarrymq/queue/waiting.h"

namespace tarry {

/// Stores messages that have waited in another broker, and parks each for the rest of its delay
/// (retry-spec 37). `done` runs once they are durable. If one cannot be stored, those before it
/// stay.
void park_given_messages(const QueueParts& parts, std::span<const GivenMessage> messages,
                         std::function<void(WaitingOutcome)> done);

}  // namespace tarry
