#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <unordered_map>
#include <unordered_set>
#include <utility>
#include <vector>

#include "queue/ready/packed_messages.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/lazy_container.h"
#include "tarrymq/runtime/run_map.h"
#include "tarrymq/storage/failure_log.h"
#include "tarrymq/storage/message_log.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {

/// Packs a position into one word that sorts in the order of the log.
constexpr uint64_t position_key(const Position& p) { return uint64_t{p.segment} << 32 | p.ordinal; }
constexpr Position position_of(uint64_t key) {
  return {static_cast<uint32_t>(key >> 32), static_cast<uint32_t>(key), 0};
}
constexpr Position nth_of(const Run& run, uint32_t n) {
  return {run.first.segment, run.first.ordinal + n, n == 0 ? run.first.offset : 0};
}

/// Remembers the messages that were moved into a transient queue, until their sources have durably
/// dropped their own copies.
class OpenArrivals {
 public:
  void add(const Origin& origin, uint64_t key) {
    keys_.insert(key);
    by_origin_[origin] = key;
  }
  /// Returns false if the move is unknown.
  bool close(const Origin& origin) {
    const auto it = by_origin_.find(origin);
    if (it == by_origin_.end()) return false;
    keys_.erase(it->second);
    by_origin_.erase(it);
    return true;
  }
  bool contains(uint64_t key) const { return !keys_.empty() && keys_.contains(key); }
  std::optional<uint64_t> first() const {
    if (keys_.empty()) return std::nullopt;
    return *keys_.begin();
  }
  std::optional<uint64_t> last() const {
    if (keys_.empty()) return std::nullopt;
    return *keys_.rbegin();
  }

 private:
  std::set<uint64_t> keys_;  // position_key
  std::map<Origin, uint64_t> by_origin_;
};

/// Keeps the runs that were requeued without a delay, in their old order, but the urgent ones
/// first (retry-spec 24). A record that has been packed appears as a run of its own.
class RequeuedRuns {
 public:
  struct Entry {
    Run run;
    uint32_t counter = 0;
    bool redelivered = false;
    uint64_t body_bytes = 0;  // of the remaining records; may be an estimate
    Ticket ticket = 0;        // must pass before the raised counter is delivered; 0 if none
    bool urgent = false;
  };

  uint64_t count() const { return count_; }
  uint64_t body_bytes() const { return body_bytes_; }
  bool empty() const { return count_ == 0; }
  void add(const Entry& entry);
  Entry front() const { return packed_ ? *first_from({}) : by_position_.begin()->second; }
  /// Takes the first record of front(). `body_bytes` is that record's size, if it is known.
  /// Returns the bytes by which body_bytes() fell.
  uint64_t take_front(std::optional<uint64_t> body_bytes);
  /// Returns the run that has this record.
  std::optional<Entry> find(const Position& position) const;
  /// Returns the first run for which `wanted` is true. It gives up after a few. Going `backwards`,
  /// it visits the packed records last, and those from the front.
  std::optional<Entry> first_that(const std::function<bool(const Entry&)>& wanted,
                                  bool backwards = false) const;
  /// Takes one record out of any run. Returns nothing if it is not here.
  std::optional<Entry> take(const Position& position, std::optional<uint64_t> body_bytes = {});
  /// Removes and returns the runs whose tickets have not passed.
  std::vector<Entry> take_unstored(const StoreShard& store);
  /// Calls `store` for the runs that have a counter, which then wait for the ticket that it
  /// returns.
  void store_counters(const std::function<Ticket(const Run&, uint32_t counter)>& store);
  /// Returns the first normal run that starts at or after `key`, or front() if there is none.
  Entry next_from(uint64_t key) const;
  void clear() { *this = {}; }

  /// Packs the runs whose tickets have passed. Returns how many runs are left.
  size_t pack(const StoreShard& store);
  /// Returns the first position_key of a packed record from `key` on, or UINT64_MAX.
  uint64_t packed_from(uint64_t key) const;
  template <class F>
  void for_each_unpacked(F&& see) const {
    for (const auto& [key, entry] : by_position_) see(entry);
  }

 private:
  using Key = std::pair<bool, uint64_t>;  // whether it is normal, and its position_key
  static Key key_of(const Entry& entry) { return {!entry.urgent, position_key(entry.run.first)}; }
  struct Packed {
    std::array<PackedMessages, 2> messages;  // by Key::first
    Ticket ticket = 0;                       // of all that have a counter; see store_counters()
  };

  std::optional<Entry> first_from(Key key) const;
  std::optional<Entry> find_packed(uint64_t key) const;

  std::map<Key, Entry> by_position_;  // Runs do not overlap.
  std::unique_ptr<Packed> packed_;    // null while it would be empty
  Ticket pack_after_ = 0;             // saves looking at the same runs in each turn
  uint64_t count_ = 0;
  uint64_t body_bytes_ = 0;
};

/// Holds runs that were requeued while the disk refused writes (retry-spec 28). They are delivered
/// in rotation, and only as many as the owner allows.
class PacedRuns {
 public:
  RequeuedRuns& runs() { return runs_; }
  bool in_use() const { return !runs_.empty() || !out_.empty(); }
  /// Adds a run and ends the effect of allow_all().
  void add(const RequeuedRuns::Entry& entry);

  /// Replaces the allowance. It never exceeds one rotation.
  void allow(uint64_t count);
  /// Ends the pacing. The remaining records are delivered in the order of the log.
  void allow_all();
  bool deliverable() const { return (!pacing_ || allowance_ > 0) && !runs_.empty(); }

  /// The first record of this run is the next to deliver. Requires deliverable().
  RequeuedRuns::Entry next() const { return runs_.next_from(cursor_); }
  /// Removes that record, and remembers that it is out until forget() or put_back().
  void take_next(uint64_t body_bytes);
  void forget(const Run& run);
  /// Undoes take_next() for one record. Returns false if the record did not come from here.
  bool put_back(const RequeuedRuns::Entry& one);

 private:
  RequeuedRuns runs_;
  std::unordered_set<uint64_t> out_;  // position_key
  uint64_t cursor_ = 0;               // position_key
  uint64_t allowance_ = 0;
  bool pacing_ = true;
};

/// Keeps the retries whose delay is over, in the order of their due times (retry-spec 24). Those
/// that Flow chooses are packed and kept by position instead, and come first.
class DueReturns {
 public:
  /// Stands for the due time of a retry that is kept by position.
  static constexpr uint64_t kByPosition = 1;
  static constexpr size_t kEntryBytes = 128;
  struct Key {
    uint64_t due_ms = 0;
    uint64_t position = 0;
    friend auto operator<=>(const Key&, const Key&) = default;
  };
  struct Entry {
    Position position;
    uint32_t counter = 0;
    uint32_t body_bytes = 0;
  };

  size_t count() const { return count_; }
  uint64_t body_bytes() const { return body_bytes_; }
  bool empty() const { return count_ == 0; }
  /// Returns how many are kept by due time. Each of them takes at most kEntryBytes.
  size_t unpacked_count() const { return by_due_.size(); }
  /// Returns the first position_key of a packed retry from `key` on, or UINT64_MAX.
  uint64_t packed_from(uint64_t key) const {
    return by_position_ ? by_position_->key_from(key).value_or(UINT64_MAX) : UINT64_MAX;
  }
  /// While this is on, all retries are kept by position.
  void set_by_position(bool on);
  /// An entry without an offset may stand for `count` neighbours.
  void add(uint64_t due_ms, const Entry& entry, uint32_t count = 1);
  Entry front() const {
    return by_position_ ? *find(kByPosition, position_of(packed_from(0)))
                        : entry_of(by_due_.front().first, by_due_.front().value);
  }
  uint64_t front_due_ms() const { return by_position_ ? kByPosition : by_due_.front().group; }
  /// Returns how many neighbours from front() on have the same due time and counter. It may say
  /// fewer. take_front_run() takes up to that many.
  uint64_t front_run() const {
    return by_position_ || empty() ? 0 : by_due_.front().end - by_due_.front().first;
  }
  void take_front_run(uint32_t count);
  std::optional<Key> first_by_due() const;
  /// Returns the due time under which find() and take() have this retry, if it is here.
  uint64_t due_ms_of(const Position& position);
  /// Returns the first one by due time for which `wanted` is true. It gives up after a few.
  std::optional<Key> first_that(const std::function<bool(const Entry&)>& wanted,
                                bool backwards) const;
  /// Pass `body_bytes` here and to take() if the size is known, because a packed retry has none.
  void take_front(std::optional<uint64_t> body_bytes = {});
  std::optional<Entry> find(uint64_t due_ms, const Position& position) const;
  std::optional<Entry> take(uint64_t due_ms, const Position& position,
                            std::optional<uint64_t> body_bytes = {});
  void for_each_unpacked(const std::function<void(uint64_t due_ms, const Entry&)>& see) const;
  void clear();

 private:
  struct Facts {
    uint32_t offset, counter, body_bytes;
    friend bool operator==(const Facts&, const Facts&) = default;
  };
  static Entry entry_of(uint64_t key, const Facts& facts) {
    const Position position = position_of(key);
    return {{position.segment, position.ordinal, facts.offset}, facts.counter, facts.body_bytes};
  }

  RunMap<uint64_t, Facts> by_due_;               // by due time and position_key
  std::unique_ptr<PackedMessages> by_position_;  // null while it would be empty
  /// By position_key. Only due_ms_of() makes it, and it may also have retries that have left.
  std::unique_ptr<std::unordered_map<uint64_t, uint64_t>> due_times_;
  size_t count_ = 0;
  uint64_t body_bytes_ = 0;
  bool all_by_position_ = false;
};

/// Holds the messages of one priority: the log, and the ready messages before the log's cursor.
struct Lane {
  uint8_t number = 0;
  uint8_t urgent_turns = 0;  // that were taken since the oldest fresh message had its turn
  std::unique_ptr<std::vector<Run>> changes;  // that Flow has yet to follow; null if it does not
  std::unique_ptr<MessageLog> log;
  RequeuedRuns requeued;
  std::unique_ptr<PacedRuns> paced;  // null until the disk refuses a return
  DueReturns returns;
  /// Maps the position_key of each delivered retry to its due time, so that a retry that is put
  /// back finds its place again.
  SparseMap returns_out;
  bool uncounted_returns_out = false;  // one of them may have counter 0 (it was parked over HTTP)

  /// These attempts wait until the earlier ones of their messages have been read.
  LazyContainer<std::map<Position, std::string>> late_attempts;

  /// Says by position_key why a withdrawn message is not settled yet. Its log counts it as out.
  LazyContainer<SparseMap> withdrawn;
  static constexpr uint64_t kOut = 1;       // A consumer, a rejection or a move still has it.
  static constexpr uint64_t kUnstored = 2;  // The message that replaces it is not durable yet.

  /// A message with its own expiration has come since the queue was last empty.
  bool own_ttl_seen = false;
  /// No fresh message expires later by its own TTL. UINT64_MAX means that one of them has none.
  uint64_t greatest_own_expiry = 0;
  std::optional<TtlSearch> ttl_search;  // set until the recovered messages have been searched

  // Messages that were moved here may not be durable from this position_key on, until the ticket
  // of the last one has passed.
  uint64_t arrivals_from = 0;
  Ticket arrivals_ticket = 0;  // 0 if all are durable
  OpenArrivals open_arrivals;  // a transient queue uses this instead

  /// Length limits apply to these. Paced messages are exempt, so that a full disk drops nothing.
  uint64_t unpaced() const { return log->fresh_count() + requeued.count() + returns.count(); }
  uint64_t unpaced_bytes() const {
    return log->fresh_bytes() + requeued.body_bytes() + returns.body_bytes();
  }
  uint64_t ready() const { return unpaced() + (paced ? paced->runs().count() : 0); }
  uint64_t ready_bytes() const {
    return unpaced_bytes() + (paced ? paced->runs().body_bytes() : 0);
  }
  /// Returns true if the lane knows nothing that its log does not, apart from `arrivals_ticket`.
  bool idle() const {
    return requeued.empty() && !paced && returns.empty() && returns_out.empty() &&
           late_attempts.empty() && !own_ttl_seen && !ttl_search && urgent_turns == 0 && !changes &&
           !open_arrivals.first();
  }
  /// Returns whether a message that is out with this counter can be in `returns_out`.
  bool may_be_return(uint32_t counter) const {
    return !returns_out.empty() && (counter > 0 || uncounted_returns_out);
  }
  /// Returns true for a planned message that is due and has never been delivered (job-spec 7).
  bool is_new(const DueReturns::Entry& entry) const {
    return entry.counter == 0 && FailureLog(*log).was_planned(entry.position) &&
           !log->was_delivered(entry.position);
  }
  /// Adds a run to `requeued`, split into its urgent and normal parts.
  void add_requeued(RequeuedRuns::Entry entry);
  /// Returns true if `requeued` has a message that goes before the one at the cursor. `by_age`
  /// asks which of them is older, which differs if flow settings have let a message overtake.
  bool requeued_comes_first(bool by_age = false) const;
  bool paced_deliverable() const { return paced && paced->deliverable(); }

  /// Removes a ready message for good. Returns false if it is not ready.
  bool drop_ready(const Position& position, uint32_t body_bytes);

  uint64_t withdrawal_of(const Position& position) const {
    return withdrawn.empty() ? 0 : withdrawn.view().find(position_key(position)).value_or(0);
  }
  bool is_withdrawn(const Position& position) const { return withdrawal_of(position) != 0; }
  /// Ends a message that is out, as far as `reasons` allow.
  void set_withdrawn(const Position& position, uint64_t reasons);
  /// Whoever would put a message back calls this first, and does nothing more if it returns true.
  bool release_withdrawn(const Position& position, uint64_t reason = kOut);
  /// A move or a purge settles its messages without asking whether they are withdrawn.
  void forget_settled_withdrawals();

  /// These three cover both `requeued` and `paced`.
  std::optional<RequeuedRuns::Entry> find_requeued(const Position& position) const;
  std::optional<RequeuedRuns::Entry> take_requeued(const Position& position,
                                                   std::optional<uint64_t> body_bytes);
  template <class F>
  void for_each_unpacked_run(const F& see) const {
    requeued.for_each_unpacked(see);
    if (paced) paced->runs().for_each_unpacked(see);
  }
  /// Returns the first packed message from this position_key on. Its due time is kByPosition for a
  /// retry, and 0 for a requeue. There may be millions, so walk them in steps and make no list.
  std::optional<DueReturns::Key> packed_from(uint64_t key) const;
};

}  // namespace tarry
