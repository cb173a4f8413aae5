#pragma once

#include <cstdint>
#include <unordered_map>

#include "queue/consumers/consumers.h"
#include "queue/core/sparse_map.h"
#include "queue/flow/terms.h"

namespace tarry {

/// Remembers the messages that were lost with a consumer, and what each connection holds of the
/// queue, so that such a message goes out alone (flow-spec 26 to 29).
class Suspects {
 public:
  enum class Access : uint8_t {
    none,    // It holds a suspect, or has to settle its deliveries for one.
    others,  // It may get anything but a suspect.
    all,
  };

  explicit Suspects(const Consumers& consumers) : consumers_(consumers) {}

  /// Forgets everything, and counts what the consumers hold if suspects are to be isolated.
  void reset(bool isolate);
  uint64_t count() const { return all_.size(); }
  bool contains(uint64_t message) const { return !all_.empty() && all_.find(message); }
  const SparseMap<char>& ready() const { return ready_; }

  /// `suspect_waits` says that only the lack of an idle connection holds a suspect back.
  Access access_of(ConnectionId connection, bool suspect_waits);
  /// Call this before each pass of deliveries.
  void choose_again() { chosen_ = false; }
  /// A get has the consumer 0.
  void note_handed_out(uint64_t message, ConnectionId connection, ConsumerId consumer);
  /// Returns true if the message has become a suspect.
  bool note_settled(uint64_t message, ConsumerId consumer, const Ending& ending);
  /// Call this for each record that its log reports as changed.
  void follow(const Lane& lane, const Position& position);
  /// A purge reports no changes.
  void forget_purged(const Lanes& lanes);

 private:
  struct Holder {
    ConnectionId connection;
    uint64_t deliveries = 0;
  };
  struct Held {
    uint64_t deliveries = 0;
    bool suspect = false;
  };

  void choose_connection_to_drain();

  const Consumers& consumers_;
  SparseMap<char> all_, ready_;  // by message_id()
  std::unordered_map<ConnectionId, Held> by_connection_;
  std::unordered_map<ConsumerId, Holder> by_consumer_;  // A consumer may leave before it settles.
  std::unordered_map<uint64_t, ConnectionId> gets_;     // by message_id()
  std::optional<ConnectionId> draining_;
  bool chosen_ = false;
};

}  // namespace tarry
