#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "session/connection_timers.h"
#include "session/consume/unacked.h"
#include "session/publish/held_publishes.h"
#include "session/publish/unfinished_memory.h"
#include "tarrymq/runtime/lead_check.h"

namespace tarry {

/// What a transactional channel holds back until tx.commit.
struct Transaction {
  struct Settlement {
    UnackedRun run;  // holds a use of its queue
    Outcome outcome;
    std::shared_ptr<OwnWord> word = nullptr;  // by a publish to amq.retry
    /// A requeue makes no room, because its own message comes next.
    bool makes_room() const {
      return !word && (outcome == Outcome::ack || outcome == Outcome::drop);
    }
  };
  HeldPublishes publishes;
  bool has_messages = false;  // Not all of the publishes are cancels.
  std::vector<Settlement> settlements;
  uint64_t settled_deliveries = 0;  // in all settlements
  uint64_t word_bytes = 0;          // of the settlements' words
  MemoryClaim charge{process_memory.unfinished};

  uint64_t settlement_bytes() const {
    return settlements.capacity() * sizeof(Settlement) + word_bytes;
  }
  void update_charge() { charge.set(publishes.memory_bytes() + settlement_bytes()); }
  std::vector<Settlement> take_settlements() {
    std::vector<Settlement> taken = std::exchange(settlements, {});
    settled_deliveries = word_bytes = 0;
    update_charge();
    return taken;
  }

  // While tx.commit waits:
  bool committing = false;   // from tx.commit to commit-ok
  bool publishing = false;   // not all publishes were given to the queues yet
  bool resting = false;      // the next slice waits for a read or for the next turn
  bool syncing = false;      // the settlements were given to the queues
  bool room_is_free = false;  // that of the settlement which is being applied
  uint64_t stores_left = 0;  // publishes that a queue has not answered for
  uint64_t refused = 0;
  LeadCheck::Mark mark = 0;
  uint64_t syncs_left = 0;
  std::unique_ptr<ConnectionTimer> read_again;
};

}  // namespace tarry
