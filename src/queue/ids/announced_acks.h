#pragma once

#include <cstdint>
#include <vector>

#include "queue/ready/lanes.h"
#include "tarrymq/queue/queue_requests.h"

namespace tarry {

/// A commit stores its publishes before its acknowledgements. This knows the latter in advance, so
/// that a job's successor is not dropped as its duplicate (job-spec 18).
class AnnouncedAcks {
 public:
  void add(CommitAcks acks);
  /// Returns true if the commit that brings `request` acknowledges the message.
  bool covers(const PublishRequest& request, uint64_t message) const;
  /// The message of an overdue delivery need not be out, so its commit stays until this call.
  void note_late_answer(const LateAnswer& answer);
  /// Forgets the commits whose deliveries have all ended. A commit that fails closes its channel,
  /// so what stays of it covers no publish.
  void forget_settled(const Lanes& lanes);

 private:
  std::vector<CommitAcks> commits_;  // Each has its runs in the order of message_id().
};

}  // namespace tarry
