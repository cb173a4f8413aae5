#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <span>
#include <utility>
#include <vector>

#include "queue/flow/terms.h"
#include "tarrymq/queue/delivery_sink.h"
#include "tarrymq/queue/queue_requests.h"

namespace tarry {

/// A set of messages, by their message_id().
struct HeldMessages {
  std::map<uint64_t, uint64_t> blocks;  // Each has a bit for 64 neighbours.
  bool contains(uint64_t message) const {
    const auto block = blocks.find(message / 64);
    return block != blocks.end() && (block->second >> message % 64 & 1) != 0;
  }
};

/// Unsettled deliveries, oldest first. Those that end roughly in order cost no allocation.
class DeliveryList {
 public:
  /// Some of 64 neighbouring records, which were delivered at about one time.
  struct Entry {
    uint64_t block, bits, since_ms;
    ConnectionId connection;
  };
  struct Taken {
    uint64_t count = 0;
    uint64_t held_ms = 0;  // the sum over them
    uint64_t older = 0;    // about how many earlier deliveries are still out
  };

  void add(const Entry& entry);
  void add_first(const Entry& entry) { entries_.push_back(entry); }
  void clear() {
    entries_.clear();
    head_ = 0;
    passed_.reset();
  }
  /// Returns the bits that it did not have.
  uint64_t take(uint64_t block, uint64_t bits, uint64_t now_ms, Taken& taken);
  const Entry* find(uint64_t block, uint64_t bits) const;
  void collect(ConnectionId connection, HeldMessages& out) const;
  /// Returns UINT64_MAX if the list is empty.
  uint64_t oldest_ms() const;

 private:
  /// The entries that many later ones have passed, so that no search has to walk through them
  /// again.
  struct Passed {
    std::multimap<uint64_t, Entry> by_block;
    std::multiset<uint64_t> times_ms;
  };
  uint64_t take_passed(uint64_t block, uint64_t bits, uint64_t now_ms, Taken& taken);

  std::vector<Entry> entries_;  // from head_ on
  size_t head_ = 0;
  std::unique_ptr<Passed> passed_;  // null while it would be empty
};

/// The times of some finished deliveries.
struct WorkDone {
  uint64_t count = 0, work_ms = 0;
  uint64_t busy_ms = 0;  // the longest that one of them was its holder's oldest
  uint64_t held_ms = 0;  // the longest that one of them was out
};

/// What one consumer holds, or all callers of basic.get. It tells work from the wait in a prefetch
/// buffer: a consumer that finishes a delivery before n older ones works on n + 1 at once.
class Workload {
 public:
  Workload() = default;
  explicit Workload(uint64_t at_once) : at_once_(at_once) {}

  /// The deliveries are of one lane, and in its order. `are_due` says that the queue itself keeps
  /// scheduled tasks until their time.
  [[gnu::always_inline]] void add(std::span<const Delivery> deliveries, ConnectionId to,
                                  uint64_t now_ms, bool are_due) {
    alone_ = count_ == 0 && deliveries.size() == 1 && !scheduled_ && changed_ms_ != 0;
    if (!alone_) return add_among_others(deliveries, to, now_ms, are_due);
    const uint64_t id = message_id(deliveries[0].lane, deliveries[0].position);
    count_ = 1;
    busy_since_ms_ = changed_ms_ = now_ms;
    open_work_ms_ = 0;
    list_.add_first({id / 64, uint64_t{1} << id % 64, now_ms, to});
  }
  WorkDone settle(const SettleRun& settled, uint64_t now_ms) {
    if (!alone_ || now_ms < changed_ms_) return settle_among_others(settled, now_ms);
    const uint64_t ms = now_ms - std::exchange(changed_ms_, now_ms);
    list_.clear();
    count_ = 0;
    alone_ = false;
    return {1, ms, ms, ms};
  }

  const DeliveryList::Entry* find(uint8_t lane, const Position& position) const;
  /// Adds the deliveries that went to this connection.
  void collect(ConnectionId connection, HeldMessages& out) const;
  /// These two return UINT64_MAX for none. The second says when the oldest one became the oldest.
  uint64_t oldest_ms() const;
  uint64_t busy_since_ms() const { return count_ > 0 ? busy_since_ms_ : UINT64_MAX; }
  /// Like oldest_ms(), if some deliveries wait in a prefetch buffer. Scheduled tasks do not count.
  uint64_t buffered_since_ms() const { return count_ > at_once_ ? list_.oldest_ms() : UINT64_MAX; }
  uint64_t changed_ms() const { return changed_ms_; }

 private:
  void pass_time(uint64_t now_ms);
  void add_among_others(std::span<const Delivery> deliveries, ConnectionId to, uint64_t now_ms,
                        bool are_due);
  WorkDone settle_among_others(const SettleRun& settled, uint64_t now_ms);

  DeliveryList list_;
  /// The tasks that a worker of Celery or Dramatiq holds until their `eta`, or else null.
  std::unique_ptr<DeliveryList> scheduled_;
  uint64_t count_ = 0;  // in list_
  uint64_t at_once_ = 1;
  uint64_t busy_since_ms_ = 0, changed_ms_ = 0;
  uint64_t open_work_ms_ = 0;  // that was spent on deliveries which are still out
  bool alone_ = false;         // It has one delivery, and has had no other since that came.
};

}  // namespace tarry
