#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <vector>

#include "queue/core/queue_context.h"
#include "queue/ready/came_back.h"
#include "tarrymq/runtime/lazy_container.h"
#include "tarrymq/storage/failure_log.h"
#include "tarrymq/storage/message_log.h"

namespace tarry {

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

/// A ready message that has been read. It is still in its place.
struct Head {
  bool at_cursor = false;
  Fetched fetched;
  uint32_t counter = 0;
  bool redelivered = false;
};

/// Owns the ready messages of one priority: the fresh ones of its log, and those that came back.
/// They leave only through take(), or as the log's next record, and return through put_back().
class Lane {
 public:
  Lane(QueueContext& queue, uint8_t its_number, std::unique_ptr<MessageLog> its_log)
      : number(its_number), log(std::move(its_log)), queue_(queue) {}

  const uint8_t number;
  uint8_t priority = number;
  std::unique_ptr<MessageLog> log;

  // -- What is ready

  const CameBack& came_back() const { return came_back_; }
  /// Length limits apply to these. Paced messages are exempt, so that a full disk drops nothing.
  uint64_t unpaced() const { return log->fresh_count() + unpaced_back(); }
  uint64_t unpaced_back() const {
    return came_back_.count(Place::due) + came_back_.count(Place::requeued);
  }
  uint64_t unpaced_bytes() const {
    return log->fresh_bytes() + came_back_.body_bytes(Place::due) +
           came_back_.body_bytes(Place::requeued);
  }
  uint64_t ready() const { return unpaced() + came_back_.count(Place::paced); }
  uint64_t ready_bytes() const { return unpaced_bytes() + came_back_.body_bytes(Place::paced); }
  uint64_t new_count() const { return log->fresh_count() + came_back_.count(Past::none); }
  bool has_deliverable() const { return unpaced() > 0 || paced_may_go(); }
  /// Returns true if the next messages are simply those of the log.
  bool has_only_fresh() const {
    return unpaced_back() == 0 && !paced_may_go() && !log->may_have_urgent();
  }
  /// Returns the first requeued run if it goes before the message at the cursor. `by_age` asks
  /// which of them is older, which differs if flow settings have let a message overtake.
  std::optional<ReadyRun> requeued_before_fresh(bool by_age = false) const;
  /// Returns the run that goes next, unless a fresh message does (retry-spec 24).
  std::optional<ReadyRun> next_back() const {
    if (auto due = came_back_.first(Place::due)) return due;
    auto requeued = requeued_before_fresh();
    return requeued ? requeued : next_paced();
  }
  /// Returns the paced message whose turn it is, if one may go.
  std::optional<ReadyRun> next_paced() const;

  // -- Reading. After Fetch::pending, a turn follows.

  /// Finds the next message in the usual order.
  Fetch head(Head& out);
  Fetch fresh_head(Head& out);
  /// Makes any ready message the head, or returns Fetch::none.
  Fetch head_at(const Position& position, Head& out);

  // -- Leaving and coming back

  /// Takes a message from wherever it is ready. Pass `body_bytes` if they are known, which they
  /// must be for a fresh one. The result has no counter for a fresh one. Several messages must
  /// be a run that came back.
  std::optional<ReadyRun> take(const Position& position, std::optional<uint64_t> body_bytes,
                               uint32_t count = 1);
  ReadyRun take(const Head& head);
  /// Makes messages ready that are out or have waited. A withdrawn one ends instead. It corrects
  /// their past, and tells the flow and the expiry. With `store`, the log stores their counter.
  void put_back(ReadyRun ready, bool store = false);
  /// The message is gone for good. Everybody else calls DeadLetterStage::end().
  void settle(const Run& run, EndCause cause) {
    queue_.balance.ended[size_t(cause)] += run.count;
    if (!counted_.empty()) counted_.get().erase(position_key(run.first), run.count);
    log->settle(run);
  }
  /// Removes all ready messages, and the `waiting` ones. Those that are rescued are dying then.
  void purge(PurgeRescue* rescue = nullptr);

  // -- Deliveries. The lane remembers where each came from, until one of the next two calls.

  /// Takes the head for a client. A peek does not count as a delivery.
  void hand_out(const Head& head, bool peek);
  /// Takes the start of a due or requeued run, whose counter must not be 0, for a consumer.
  void hand_out(const ReadyRun& ready, uint32_t count, uint64_t body_bytes);
  /// Returns each message to the place that it was taken from, with its counter unchanged.
  void undo_delivery(const SettleRun& settled);
  void end_delivery(const SettleRun& settled) {
    if (!due_out_.empty() || !paced_out_.empty()) forget_places(settled);
  }
  /// Stores the counter of those among the messages that were due. Otherwise a start would find
  /// them parked.
  void unpark(const SettleRun& settled);
  void note_delivery(const Position& position, uint32_t counter, uint32_t count = 1) const;
  void note_no_delivery(const Run& run, uint32_t counter) const;
  /// Returns how many of a message's `counter` returns were no failures (retry-spec 55).
  uint32_t spared(const Position& position, uint32_t counter) const {
    if (queue_.identity.type != QueueType::quorum || counter == 0) return 0;
    return counter - FailureLog(*log).failures(position, counter);
  }
  /// Returns the x-delivery-count of the last delivery of a message whose counter is now `counter`.
  uint32_t last_shown(const Position& position, uint32_t counter) const;

  // -- Paced messages are delivered in rotation, and only as many as are allowed (retry-spec 28).

  bool has_paced() const { return came_back_.count(Place::paced) > 0 || !paced_out_.empty(); }
  /// Replaces the allowance, which never exceeds one rotation. Without one, the pacing ends.
  void allow_paced(std::optional<uint64_t> count);
  bool is_pacing() const { return allowance_.has_value(); }

  // -- Changes of the settings

  /// Notes a requeue that does not count, and so raises the counters only in memory.
  void note_uncounted(const SettleRun& settled);
  /// Returns a message's counter without those requeues, and forgets them.
  uint32_t take_counted(const Position& position, uint32_t counter);
  /// Does so for all ready messages.
  void begin_counting();
  /// Notes in the log that all due messages have been let in, also those that are out.
  void admit_all();
  /// A queue with groups does this, because what came back may stay for a long time.
  void pack();

  // -- For Flow

  /// While this is on, the lane lists the records that end, wait or become ready.
  void report_changes(bool on);
  bool reports_changes() const { return changes_ != nullptr; }
  bool has_changes() const { return changes_ && !changes_->empty(); }
  std::span<const Run> changes() const { return *changes_; }
  void clear_changes();

  // -- Withdrawn messages that cannot be settled yet. Their log counts them as out.

  static constexpr uint64_t kOut = 1;       // A consumer, a rejection or a move still has it.
  static constexpr uint64_t kUnstored = 2;  // The message that replaces it is not durable yet.
  static constexpr uint64_t kErased = 4;    // This only hides it, and does not delay its end.
  bool has_withdrawals() const { return !withdrawn_.empty(); }
  uint64_t withdrawal_of(const Position& position) const {
    return withdrawn_.empty() ? 0 : withdrawn_.view().find(position_key(position)).value_or(0);
  }
  bool is_withdrawn(const Position& position) const { return withdrawal_of(position) != 0; }
  bool is_erased(const Position& position) const {
    return (withdrawal_of(position) & kErased) != 0;
  }
  /// Hides a message from searches, if it is withdrawn.
  void mark_erased(const Position& position);
  /// Ends a message that is out, as far as `reasons` allow.
  void set_withdrawn(const Position& position, uint64_t reasons);
  /// Removes one of the reasons. Returns false if the message is not withdrawn.
  bool release_withdrawn(const Position& position, uint64_t reason = kOut);
  /// A move settles its messages without asking whether they are withdrawn.
  void forget_settled_withdrawals();

  /// Returns true if the lane knows nothing that its log does not, apart from `arrivals_ticket`.
  bool idle() const {
    return came_back_.empty() && due_out_.empty() && paced_out_.empty() && late_attempts.empty() &&
           !own_ttl_seen && !ttl_search && !changes_ && !open_arrivals.first();
  }

  // -- What other parts note about the log

  /// These attempts wait until the earlier ones of their messages have been read.
  LazyContainer<std::map<Position, std::string>> late_attempts;

  /// A message with its own expiration has come since the queue was last empty.
  bool own_ttl_seen = false;
  /// A redrive has this many messages on their way. One that is refused may be fresh again.
  uint32_t borrowed = 0;
  /// No fresh message expires later by its own TTL. UINT64_MAX means that one of them has none.
  uint64_t greatest_own_expiry = 0;
  std::optional<TtlSearch> ttl_search;  // set until the recovered messages have been searched

  // Messages that were moved here may not be durable from this position_key on, until the ticket
  // of the last one has passed.
  uint64_t arrivals_from = 0;
  Ticket arrivals_ticket = 0;  // 0 if all are durable
  OpenArrivals open_arrivals;  // a transient queue uses this instead

 private:
  bool paced_may_go() const { return came_back_.count(Place::paced) > 0 && allowance_ != 0U; }
  bool may_be_due(uint32_t counter) const {
    return !due_out_.empty() && (counter > 0 || uncounted_due_out_);
  }
  Fetch read(const ReadyRun& ready, Head& out);
  void read_ahead(const ReadyRun& first);
  Past past_of(const ReadyRun& ready, const Position& position) const;
  uint32_t count_alike(const ReadyRun& ready) const;
  void forget_places(const SettleRun& settled);

  QueueContext& queue_;
  CameBack came_back_;
  SparseMap due_out_;    // the order of each due message that is being delivered, by position_key
  SparseMap paced_out_;  // the same for paced ones
  bool uncounted_due_out_ = false;  // one of the former may have the counter 0
  std::optional<uint64_t> allowance_ = 0;
  uint64_t paced_cursor_ = 0;  // position_key
  CameBack::Key read_ahead_to_;  // among the due messages
  std::unique_ptr<std::vector<Run>> changes_;
  LazyContainer<SparseMap> withdrawn_;  // the reasons, by position_key
  LazyContainer<SparseMap> counted_;    // the counters from before note_uncounted(), likewise
};

}  // namespace tarry
