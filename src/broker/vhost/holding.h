#pragma once

#include <memory>
#include <string>
#include <string_view>

#include "broker/registry/registry.h"
#include "tarrymq/runtime/retry_names.h"

namespace tarry {

struct Core;

/// An x-delayed-message exchange has a queue of its own, where messages wait for their x-delay
/// (queue/retries/waiting_messages.h). It is made with the exchange, in the same batch, and ends
/// after it. Clients can neither declare nor use it.
inline constexpr std::string_view kHoldingPrefix = "amq.delayed-";
inline constexpr size_t kDelayedExchangeNameBytesMax = 255 - kHoldingPrefix.size();

inline std::string holding_name(std::string_view exchange) {
  return std::string(kHoldingPrefix).append(exchange);
}
inline bool is_holding_name(std::string_view queue) { return queue.starts_with(kHoldingPrefix); }
/// The broker's own queues, which clients may not name.
inline bool is_internal_queue_name(std::string_view queue) {
  return is_companion_name(queue) || is_holding_name(queue);
}

/// Under the lock, held exclusively; `id` is a new one. Adds its definition to `batch` if the
/// exchange is durable.
void add_holding_queue(Core& core, Vhost& vhost, Exchange& exchange, QueueId id,
                       DefinitionBatch& batch);
/// Ends the actor of a holding queue or a trash, and removes its files once that is durable. Any
/// thread may call it.
void end_internal_queue(Core& core, std::shared_ptr<QueueHandle> queue, bool erase);
/// Lets the queue of a deleted exchange move its messages to the trash and end. Its name is
/// reserved until then. It needs the exclusive lock.
void delete_holding_queue(Core& core, Vhost& vhost, const std::shared_ptr<QueueHandle>& queue);
/// At the start: the exchanges of a vhost get the queues that came back, and those without an
/// exchange are deleted.
void link_holding_queues(Core& core, Vhost& vhost);

}  // namespace tarry
