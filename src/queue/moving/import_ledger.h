#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "queue/ready/lanes.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry {

/// Remembers which messages a queue has imported, so that none arrives twice (job-spec 31).
///
/// An imported record has an ImportMark as its origin, and that move stays open until the broker
/// has stored the record's bit here. At any instant of a crash, either the log or the ledger
/// therefore knows each record that is durable, and neither knows any other.
class ImportLedger {
 public:
  ImportLedger(QueueContext& queue, Lanes& lanes) : queue_(queue), lanes_(lanes) {}

  /// Returns the mark of a message whose source has given it this series and ordinal.
  static ImportMark mark_of(uint64_t series, uint32_t ordinal);
  /// It does not know the records whose moves are still open.
  bool has(const ImportMark& mark);
  /// Takes the origin of a record that has been appended, or that a start has found open.
  void add(const Origin& origin) { appended_.push_back(origin); }
  void end_turn();

 private:
  struct Page {
    uint64_t changed_ms = 0;
    std::string bits;
  };

  void load();
  void store(std::vector<Origin> durable);
  void forget_old(QueuePages& changes);

  QueueContext& queue_;
  Lanes& lanes_;
  std::map<uint64_t, Page> pages_;
  std::vector<Origin> appended_;  // in this turn
  MemoryClaim claim_{process_memory.definitions};
  uint64_t next_sweep_ms_ = 0;
  bool loaded_ = false;
};

}  // namespace tarry
