#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "tarrymq/queue/stream.h"
#include "tarrymq/queue/waiting.h"

// How an operator looks into a stream. Instants are in broker time, except in a StreamPoint.
namespace tarry {

/// Of the fields of a WaitingMessage, it has the route, the header, the body and the last error.
struct StreamMessage : WaitingMessage {
  uint64_t offset = 0;
  uint64_t stored_ms = 0;
};

struct StreamQuery {
  StreamPoint from{StreamPoint::Kind::first};
  MessageFilter filter{};
  size_t count = 1;
  uint64_t payload_bytes = 0;  // how much of each body
};

/// A page ends early once its messages weigh kWaitingPayloadBytesMax, and when the search has taken
/// a second.
struct StreamPage {
  std::vector<StreamMessage> messages;
  uint64_t next_offset = 0;  // where the next page begins
  bool at_end = false;
  std::optional<PeerError> error;
  uint64_t large_bodies = 0;  // as in Spared
};

}  // namespace tarry
