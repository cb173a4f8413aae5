#pragma once

#include <functional>
#include <string>
#include <vector>

#include "http/api/api.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {

struct StreamReaders {
  std::string vhost, stream;
  uint64_t weight = 0;  // If there are too many streams, the heaviest are asked.
  std::vector<StreamReaderInfo> readers{};
};

/// Asks at most 1,000 of `streams` for their named readers and fed queues, and keeps the 10,000 of
/// these that are furthest behind in the heaviest streams. The vhosts share both bounds. `then`
/// runs where the request is served.
void look_at_readers(Management& broker, const Responder& responder,
                     std::vector<StreamReaders> streams,
                     std::function<void(std::vector<StreamReaders>)> then);

}  // namespace tarry::http
