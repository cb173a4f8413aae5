#pragma once

#include <boost/container/deque.hpp>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>

#include "tarrymq/retry/due_histogram.h"
#include "tarrymq/runtime/ids.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/storage/due_index.h"
#include "tarrymq/storage/message_log.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {

/// How a companion learns what is durable. Called per batch, never per message.
struct CompanionGate {
  std::function<bool(Ticket)> passed;
  std::function<void(Task)> when_durable;  // the task runs on the companion's shard
};
/// The gate of a durable queue. The store outlives every companion.
CompanionGate gate_of(StoreShard& store);

/// How many entries one drain may ask for, so that a million coming due at once do not stall the
/// shard.
inline constexpr size_t kDrainCountMax = 4096;

inline bool is_halted(const DueEntry& entry) { return entry.retry_due_ms >= kHaltedMs; }

/// The waiting messages of one queue, `amq.retry-<queue>`, ordered by due time, with the one timer
/// that wakes their owner (retry-spec 19, 23, 26, 29). It holds places and instants only: records
/// stay where they lie, and the ack log is the truth, so an entry may be stale when it is drained
/// (the owner asks its log). An entry is drained no earlier than its due time and not before its
/// ticket has passed, so that no delivery carries a counter that is not on disk (retry-spec 16).
/// Own shard only.
class Companion {
 public:
  /// `on_due` is called from a timer when something can be drained; it calls drain() once or a few
  /// times and returns. While more is due it is called again in the next turn, so other work runs
  /// between batches.
  Companion(DueStore& store, Shard& shard, CompanionGate gate, std::function<void()> on_due);
  ~Companion();
  Companion(const Companion&) = delete;
  Companion& operator=(const Companion&) = delete;

  /// Adds a message whose park event the log has taken, also one that is postponed (retry-spec
  /// 25). `entry.due_ms` is the earlier of due time and expiry, `entry.kind` the owner's word for
  /// which of the two it is. `ticket`: the StoreShard's, drawn after MessageLog::park; for a queue
  /// that is not durable use park_at_once.
  /// An entry without an offset may stand for `count` neighbouring records.
  void park(const DueEntry& entry, Ticket ticket, uint32_t count = 1);
  /// Without a gate: what recovery found (it is on disk), or the queue owes no durability.
  void park_at_once(const DueEntry& entry, uint32_t count = 1);

  /// The same for many, that are read when they come due. The due time of each is told to
  /// count_cold(), before or after.
  void park_cold(ColdEntries entries, uint64_t body_bytes);
  void count_cold(uint64_t due_ms, bool halted = false, bool planned = false);

  /// What waits long may leave memory this way.
  void set_cold_keeper(ColdKeeper keeper) { index_->set_cold_keeper(std::move(keeper)); }
  void on_next_due_corrected(std::function<void()> corrected) {
    index_->on_next_due_corrected(std::move(corrected));
  }

  /// Takes up to min(out.size(), kDrainCountMax) entries with due_ms <= now_ms, in due order;
  /// returns how many.
  size_t drain(uint64_t now_ms, std::span<DueEntry> out);

  /// Calls `on_due` now if the timer only waits for its tick, which may begin later than a
  /// millisecond of broker time does.
  void wake_if_due() {
    if (armed_ms_ > shard_.now().floor_ms() || timer_.due() <= shard_.steady_now()) return;
    timer_.cancel();
    wake();
  }

  /// The owner can take no more for now: on_due is not called until resume().
  void pause();
  void resume();

  /// The message of an entry like this one has been withdrawn. The entry stays, but does not count.
  void mark_stale(const DueEntry& like);
  /// Call this for a drained or erased entry whose message is no longer there.
  void forget_stale(const DueEntry& entry);
  uint64_t stale() const { return stale_.count; }

  /// Waiting messages, and the sum of their bodies.
  uint64_t count() const { return less(index_->size() + gated_count_, stale_.count); }
  uint64_t body_bytes() const { return less(body_bytes_, stale_.body_bytes); }
  uint64_t halted() const { return less(halted_, stale_.halted); }
  uint64_t planned() const { return less(planned_, stale_.planned); }
  /// Broker time in ms; none if nothing waits. Halted messages do not count, except that their
  /// expiry may show while a retry waits beside them.
  std::optional<uint64_t> next_due_ms() const;
  std::optional<uint64_t> last_due_ms() const;

  // -- For operators (retry-spec 37): what waits behind the barrier is not seen yet

  /// Entries whose park event is not durable yet, as far as is known.
  uint64_t gated_count() const { return gated_count_; }
  /// Looks which are by now.
  void look_at_gate() {
    open_gate();
    if (!waking_) arm();
  }
  /// Counts what scan() sees.
  const DueHistogram& histogram() const { return histogram_; }
  uint64_t last_sequence() const { return index_->last_sequence(); }
  /// DueIndex::scan and erase.
  void scan(DueKey from, size_t skip, size_t count, DueIndex::Scanned done,
            std::shared_ptr<DueChoice> choice = {}) {
    index_->scan(from, skip, count, std::move(done), std::move(choice));
  }
  void erase(std::span<DueFound> found);

  /// Drops all entries (purge, deletion).
  void clear();

 private:
  struct Gated {
    DueEntry entry;
    Ticket ticket;
    uint32_t count;
  };

  struct Stale {
    uint64_t count = 0, body_bytes = 0, halted = 0, planned = 0;
  };

  static uint64_t less(uint64_t a, uint64_t b) { return a > b ? a - b : 0; }
  void arm();
  void arm_at(uint64_t due_ms);
  void wake();
  void ask_gate();
  void open_gate();
  void refresh_gated_min();
  uint64_t gated_next_ms() const;

  Shard& shard_;
  const CompanionGate gate_;
  const std::function<void()> on_due_;

  void put(DueEntry entry, uint32_t count);
  void count_in(const DueEntry& entry, uint64_t count);

  std::unique_ptr<DueIndex> index_;
  DueHistogram histogram_;  // of what is in the index
  uint64_t gated_count_ = 0;  // messages
  boost::container::deque<Gated>
      gated_;                 // in the order of their tickets, which had not passed when last asked
  Ticket passed_ticket_ = 0;  // the latest known to have passed
  bool asked_ =
      false;  // a when_durable task is out; it covers all that was gated when it was asked
  // At or below every due time in gated_: of what is covered by the task that is out, and of the
  // rest.
  uint64_t asked_due_min_ = UINT64_MAX;
  uint64_t unasked_due_min_ = UINT64_MAX;
  uint64_t gated_due_max_ = 0;  // at or above
  uint64_t body_bytes_ = 0;
  uint64_t halted_ = 0, planned_ = 0;
  Stale stale_;
  bool waits_for_page_ = false;  // the index reads from disk and will wake us
  bool paused_ = false;
  bool waking_ = false;             // within on_due_
  uint64_t armed_ms_ = UINT64_MAX;  // broker time that the timer is set for
  Timer timer_;
  std::shared_ptr<Companion*>
      self_;  // what is on its way through the gate looks here; null when this is gone
};

}  // namespace tarry
