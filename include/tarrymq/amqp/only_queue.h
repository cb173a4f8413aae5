#pragma once

#include <string_view>

namespace tarry {

/// A link's passive queue.declare with this argument sends all later publishes of its channel into
/// that queue. They are not routed, so they keep their exchange, their key and their CC header.
inline constexpr std::string_view kOnlyQueueArgument = "tarry-only-queue";
/// With this one too, they come from an outbox, and the queue imports them.
inline constexpr std::string_view kImportsArgument = "tarry-imports";

}  // namespace tarry
