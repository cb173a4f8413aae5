#pragma once

#include <cstdint>

#include "queue/index/message_cells.h"
#include "queue/ready/lanes.h"

// The values that the parts of a queue's flow exchange.
namespace tarry {

/// The kind of message that a delivery is looking for.
enum class Want : uint8_t {
  usual,
  new_first,  // during a streak (flow-spec 20)
  oldest_new,
  newest_new,  // These two are probes (flow-spec 23).
};
constexpr bool is_probe(Want want) { return want == Want::oldest_new || want == Want::newest_new; }

/// The message that may go next. It is still in its place.
struct Pick {
  Lane* lane = nullptr;
  Head head;
  uint64_t message() const { return message_id(lane->number, head.fetched.position); }
};

/// What a queue could deliver now, if its consumers had room for everything.
struct Deliverable {
  uint64_t messages = 0;  // A rate that lets one go counts with its whole burst.
  /// A message that the queue does not have yet might go before all that are ready.
  bool starved = false;
  /// The queue chooses among all ready messages, so a late one may be next.
  bool chooses = false;
};

/// What becomes of a message that comes back.
struct Return {
  bool free = false, delayed = false;
  bool withdrawn = false;
  uint32_t least_delay_ms = 0;
  friend bool operator==(const Return&, const Return&) = default;
};

/// What the end of a delivery means for breakers and crashes.
struct Ending {
  bool success = false;      // It was acknowledged.
  bool comes_back = false;   // It is a return that would usually raise the counter.
  bool failure = false;      // It is a return of a kind that the queue delays.
  bool lost = false;         // Its channel has ended, or its consumer's time has run out.
  bool by_consumer = false;  // The consumer has settled it in some way.
  bool orderly = false;      // It is lost because the consumer has chosen to stop.
  bool at_limit = false;     // It dies unless its return is free.
  bool retried = false;      // An earlier return has raised its counter.
};

}  // namespace tarry
