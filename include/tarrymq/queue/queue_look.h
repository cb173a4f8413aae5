#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/queue/flow.h"
#include "tarrymq/queue/stream.h"
#include "tarrymq/runtime/ids.h"

namespace tarry {

/// One consumer as a listing shows it. ConsumeRequest describes the fields.
struct ConsumerInfo {
  ConsumerId id;
  std::string tag, description;
  ConnectionId connection;
  uint16_t channel = 0;
  bool no_ack = false, exclusive = false, active = false, single_active = false;
  int32_t priority = 0;
  uint32_t prefetch = 0;
  std::string arguments{};
  /// On a stream: the offset of its next message, and how many are stored from there on.
  std::optional<uint64_t> offset{}, lag{};
};

/// Details that a queue does not publish as figures, so that a reader has to ask for them.
struct QueueLook {
  std::vector<ConsumerInfo> consumers{};
  /// The timestamp property of the next message to be delivered, in seconds since 1970. It is empty
  /// if no message is ready, if that message has no timestamp, or if the message is still being
  /// read from the disk. In the last case the next look has it.
  std::optional<uint64_t> head_timestamp_s{};
  FlowLook flow{};
  std::vector<StreamReaderInfo> readers{};  // of a stream
  /// The name of the consumer that has been busy with one delivery for the longest time, or "".
  std::string slowest_worker{};
};

}  // namespace tarry
