#pragma once

#include <memory>
#include <vector>

#include "broker/moves/desk.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry {

struct GetOrder {
  uint32_t count;
  GetMode mode;
  uint64_t truncate;   // bytes of each body
  uint64_t bytes_max;  // of all messages; the first one that does not fit stays in the queue
};

/// Gets messages for the management API. It runs and answers on the desk's shard.
void get_for_operator(ShardDesk& desk, std::shared_ptr<QueueHandle> queue, const GetOrder& order,
                      Answer<std::vector<GotMessage>> answer);

}  // namespace tarry
