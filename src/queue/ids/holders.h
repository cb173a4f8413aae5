#pragma once

#include <cstdint>
#include <map>
#include <vector>

#include "queue/consumers/consumers.h"
#include "queue/ids/lazy_sweep.h"
#include "queue/ready/lanes.h"

namespace tarry {

/// Knows which connections are working on a job, so that a worker's own republish can be told from
/// a new publish (job-spec 18). A delivery counts until it is answered, even if it is overdue or
/// withdrawn. Messages are given by their message_id().
class Holders {
 public:
  Holders(const Lanes& lanes, const Consumers& consumers) : lanes_(lanes), consumers_(consumers) {}

  /// The sender of a publish. If that had to wait, `earlier` is what it held at the arrival.
  struct Sender {
    ConnectionId connection;
    const HeldMessages* earlier = nullptr;
  };

  HeldMessages held_by(ConnectionId connection) const;
  bool holds(const Sender& sender, uint64_t message) const;
  void note_overdue(const OwnWord& word);
  void note_late_answer(const LateAnswer& answer);

  /// Call this before a message with this id is withdrawn.
  void note_withdrawal(uint64_t id, uint64_t message);
  /// A publish or a cancel of this connection has had the last word on the id.
  void note_last_word(uint64_t id, ConnectionId connection);
  /// Returns true if the sender works on a job that another connection has withdrawn.
  bool is_outdated(uint64_t id, const Sender& sender) const;

 private:
  struct Withdrawn {
    uint64_t message;
    ConnectionId holder;
    bool outdated = false;
  };

  std::vector<ConnectionId> holders_of(uint64_t message) const;

  const Lanes& lanes_;
  const Consumers& consumers_;
  std::multimap<uint64_t, DeliveryTag> overdue_;  // by message
  std::multimap<uint64_t, Withdrawn> withdrawn_;  // by id; some have been answered
  LazySweep sweep_;
};

}  // namespace tarry
