#pragma once

#include <functional>
#include <string>
#include <vector>

#include "tarrymq/broker/management/queues.h"
#include "tarrymq/monitor/monitor.h"

namespace tarry::monitor {

struct StreamReaders {
  std::string vhost, stream;
  uint64_t weight = 0;  // If there are too many streams, the heaviest are asked.
  std::vector<StreamReaderInfo> readers{};
};

/// Asks at most 1,000 of `streams` for their named readers and fed queues, and keeps the 10,000 of
/// these that are furthest behind in the heaviest streams. The vhosts share both bounds. `then`
/// runs through `later`.
void look_at_readers(Management& broker, const Later& later, std::vector<StreamReaders> streams,
                     std::function<void(std::vector<StreamReaders>)> then);

}  // namespace tarry::monitor
