#pragma once

#include <functional>

#include "queue/queue_parts.h"
#include "tarrymq/queue/failures.h"

namespace tarry {

/// Counts the messages of a queue that match a filter, and lists one page of them (retry-spec 48).
/// It only reads, so no message leaves its place and no counter rises.
void start_search(const QueueParts& parts, SearchQuery query,
                  std::function<void(SearchResult)> done);

}  // namespace tarry
