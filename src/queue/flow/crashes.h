#pragma once

#include <bit>
#include <cstdint>
#include <unordered_map>

#include "queue/core/queue_context.h"
#include "queue/flow/terms.h"
#include "tarrymq/runtime/sparse_map.h"

namespace tarry {

/// Finds the message that ends its workers among those that are lost with it (flow-spec 26 to 29).
/// Some of the messages that have been in the most crashes wait, so that the others can finish
/// without them. A message is blamed when it is all that is left of its previous crash.
class Crashes {
 public:
  /// The deliveries that one connection has lost at once.
  struct Loss {
    ConnectionId connection;
    uint64_t since_ms = 0;  // when the oldest of them went out
    uint64_t busy_since_ms = 0;  // when that became its consumer's oldest
    bool is_orderly = false;
    uint64_t settled_ms = 0;  // when the connection last settled a delivery, or 0
  };
  struct Verdict {
    bool stands_for_crash = false;  // One message of each crash does, for the breakers.
    bool stands_for_stop = false, counts = false;  // The first is for a streak (flow-spec 18).
    uint32_t wait_ms = 0;
  };

  explicit Crashes(const QueueContext& queue) : queue_(queue) {}

  bool empty() const { return rows_.empty(); }
  uint64_t suspect_count() const { return suspects_; }

  /// Call this first, and then note_lost() for each message of the runs, the oldest first.
  void begin_loss(const Loss& loss, std::span<const SettleRun> runs);
  Verdict note_lost(uint64_t message, bool by_get, bool in_outage);
  /// `is_cleared` says that a worker has survived it.
  void forget(uint64_t message, bool is_cleared);
  /// Forgets the message if it has ended in any way.
  void follow(const Lanes& lanes, uint64_t message);
  void follow_all(const Lanes& lanes) {
    rows_.for_each([&](uint64_t message) { follow(lanes, message); });
  }
  void clear() { rows_.for_each([&](uint64_t message) { forget(message, false); }); }

 private:
  /// The losses of one message since a worker last settled it. Neighbours mostly have the same.
  struct Row {
    uint64_t crash : 32 = 0;  // the latest, or 0
    uint64_t crashes : 21 = 0;
    uint64_t stops : 5 = 0;      // without progress, of which a quick one counts four times
    uint64_t doublings : 5 = 0;  // of its wait
    uint64_t by_poller : 1 = 0;  // A worker that uses basic.get has stopped with it.
  };
  struct Crash {
    uint64_t at_ms = 0;
    uint64_t rows = 0;       // for which it is the latest
    uint64_t uncleared = 0;  // of all its messages
  };

  Row row_of(uint64_t message) const { return std::bit_cast<Row>(rows_.find(message).value_or(0)); }
  /// Notes a stop in the row. Returns true if the present loss is a crash for this message.
  bool is_crash(uint64_t message, Row& row, bool by_get) const;
  void leave_crash(const Row& row, bool is_cleared);

  const QueueContext& queue_;
  SparseMap rows_;  // by message_id()
  std::unordered_map<uint32_t, Crash> crashes_;
  SparseMap stopped_;  // Workers that stop together hand these on to each other.
  uint64_t suspects_ = 0, stopped_ms_ = 0;

  // These are about the latest crash. Each channel of a connection may report its part separately.
  Loss loss_;
  uint32_t latest_ = 0;
  uint64_t lost_ms_ = 0;
  uint64_t most_ = 0;        // the most crashes that one of its messages has been in
  uint64_t with_most_ = 0;   // how many messages of the present part have so many
  uint64_t to_wait_ = 0;     // how many of those have yet to be set aside
  bool has_spokesman_ = false, is_single_ = false;
};

}  // namespace tarry
