#pragma once

#include <array>
#include <span>

#include "queue/core/queue_context.h"
#include "tarrymq/runtime/lazy_container.h"
#include "tarrymq/runtime/sparse_map.h"

namespace tarry {

/// Tells a look into a queue from the failure of a job (flow-spec 4). Each delivery gets the role
/// of its message, which comes back with its settlement.
class Looks {
 public:
  explicit Looks(const QueueContext& queue) : queue_(queue) {}

  void note_deliveries(std::span<Delivery> deliveries) {
    if (queue_.settings().allows_looks) give_roles(deliveries);
  }
  /// Notes a return, and says whether it is a look.
  bool note_return(Outcome outcome, const SettleRun& settled, bool is_subscribed);

 private:
  void give_roles(std::span<Delivery> deliveries);
  uint64_t streak_of(uint64_t message) const;

  const QueueContext& queue_;
  /// By message_id(), the time at which a streak of returns ends, and its length in the low byte.
  /// The first map is the newer one, and takes the place of the second at `turn_over_ms_`.
  std::array<LazyContainer<SparseMap>, 2> streaks_;
  uint64_t turn_over_ms_ = 0;
};

/// Says whether the broker has moved a message here as the dead letter of another queue.
bool is_dead_letter(const QueueContext& queue, ByteSpan header, uint8_t hops);

}  // namespace tarry
