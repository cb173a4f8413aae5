#pragma once

#include <algorithm>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/runtime/result.h"
#include "tarrymq/storage/record.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {

struct LogState;

/// A record handed out by a log, with what the log knows about its past.
struct Fetched {
  /// The spans stay valid until the storage stage of this turn's end (TurnStage::storage), or
  /// purge() or destroy() of the log, whichever is first: a batch of deliveries may hold many at
  /// once. The caller bounds the bytes it takes in a turn, since the log keeps what it lent.
  RecordView record;
  Position position;
  uint32_t counter = 0;      // latest that the log knows (recovered ones included)
  bool redelivered = false;  // recovered with a counter above 0, or from below the delivered mark
  bool has_error = false;    // park_error() has a text for it
};

enum class Fetch : uint8_t {
  ok,
  none,     // nothing there (any more)
  pending,  // being read from disk; the log's waker is called when it is worth asking again
};

/// The states of MessageLog's table, as far as the log tells them apart.
enum class RecordState : uint8_t {
  fresh,
  out,
  held,    // waiting or parked
  halted,  // parked, and never due
  ended,   // gone or dying
};

/// A record that is parked with this due time or a later one is halted. What exceeds it is the time
/// of the rejection.
inline constexpr uint64_t kHaltedMs = uint64_t{1} << 50;

/// A record that is parked with this as the time of its rejection is planned (job-spec 5).
inline constexpr uint64_t kNeverRejectedMs = 0;

/// What a rejection leaves behind (retry-spec 19, FORMAT.md "park").
struct ParkEvent {
  uint64_t due_ms = 0;  // broker time
  uint64_t rejected_ms = 0;
  uint32_t counter = 0;    // after this rejection
  uint32_t delay_ms = 0;   // the period, for a postponement by overflow (retry-spec 25)
  std::string_view error;  // kept to 4 KiB; empty: the one before holds on
  // Of the record, as far as the caller knows it: saves recovery a look at each.
  bool no_ttl = false;        // it has no time to live of its own
  uint64_t published_ms = 0;  // 0: not known; else `ttl_ms` is given, too
  uint32_t ttl_ms = kNoTtl, body_bytes = 0;
  /// What the owner counts for its body, also if that is a guess; for keep_parked().
  std::optional<uint32_t> entry_body_bytes = {};
};

/// A record that goes through the dead-letter stage, also when a crash comes between (retry-spec
/// 35, 41).
struct DyingEvent {
  uint8_t reason = 0;           // the owner's word
  uint32_t delivery_count = 0;  // that its last delivery carried
  uint64_t died_ms = 0;         // broker time
  std::string_view error;       // as above
};
struct RecoveredDying {
  Position position;
  uint8_t reason;
  uint32_t delivery_count;
  uint64_t died_ms;
  uint32_t body_bytes;
};

/// Makes a purge keep records as dying ones, so that their owner can move them elsewhere. Parked
/// records come first, and then the newest.
struct PurgeRescue {
  uint64_t room_bytes = 0;        // The purge subtracts what it keeps.
  uint32_t bytes_per_copy = 0;    // that a copy needs besides its record
  bool takes_everything = false;  // It also takes the records that are out.
  uint8_t reason = 0;             // as in DyingEvent
  uint64_t died_ms = 0;
  std::function<void(const Run&)> keep{};  // sees the kept records in the order of the log
};

/// A record found parked when a log was opened.
struct RecoveredPark {
  Position position;
  uint64_t due_ms, rejected_ms;
  uint32_t counter, delay_ms;
  uint64_t published_ms;  // 0: not known, and nothing that asks for it (Options::queue_ttl_ms)
  uint32_t ttl_ms;
  uint32_t body_bytes;
  bool admitted = false;  // see note_admitted(); read_parked() leaves it false

  uint64_t expires_ms(uint64_t queue_ttl_ms) const {  // UINT64_MAX: never
    RecordView life;
    life.published_ms = published_ms;
    life.ttl_ms = ttl_ms;
    return life.expires_ms(queue_ttl_ms);
  }
  /// When its wait ends: the earlier of due time and expiry.
  uint64_t ends_ms(uint64_t queue_ttl_ms) const {
    return std::min(due_ms, expires_ms(queue_ttl_ms));
  }
};

/// The parked records of one segment, counted when the log was opened, to be read by
/// MessageLog::read_parked().
struct ParkedBatch {
  uint32_t segment = 0;
  uint32_t ordinals = 0;  // the segment's: those of the batch are below it
  uint64_t count = 0, body_bytes = 0;
  uint64_t first_ms = UINT64_MAX, last_ms = 0;  // when the first and the last wait ends
};

/// Some of a batch.
struct ParkedRead {
  std::vector<RecoveredPark> records;  // in the order in which their waits end, then of the log
  uint64_t left = 0;                   // how many are still to be read,
  uint64_t next_ms = UINT64_MAX;       // and when the first of those ends
  uint64_t next_chosen_ms = UINT64_MAX;  // the same for those that were asked for
};

/// A record found in a log that came from another queue and whose move may be unfinished.
struct RecoveredOrigin {
  Origin origin;
  Position position;
};

/// A segment with records that are not gone, as a log finds it when it is opened.
struct FoundSegment {
  uint32_t number = 0, count = 0;
  uint64_t bytes = 0, body_bytes = 0, last_ms = 0;
  // These describe its first whole record. The header is empty if there is none.
  uint32_t first_ordinal = 0;
  uint64_t first_ms = 0;
  ByteSpan first_header{};
};

/// The progress of a search for recovered records that have their own time to live.
struct TtlSearch {
  Position from;
  uint64_t greatest_expiry_ms = 0;  // of the fresh records before `from`; UINT64_MAX means never
};

/// Returns the offset of a record, or 0 if it is not known.
using OffsetOf = std::function<uint32_t(const Position&)>;

/// An ordered, durable log of the records of one queue, or of one of its priorities (a "lane"). One
/// shard owns and calls it. Each record is in exactly one of these states:
///
/// | State   | Meaning                                    | What the ack log says about it |
/// |---------|--------------------------------------------|--------------------------------|
/// | fresh   | at or after the cursor; see peek(), take() | nothing                        |
/// | out     | with a consumer, or in a move              | nothing                        |
/// | waiting | requeued without a delay; see read()       | its raised counter             |
/// | parked  | rejected with a delay                      | its due time and counter       |
/// | dying   | out, in the dead-letter stage              | that it is dying, and why      |
/// | gone    | settled for good                           | that it is gone                |
///
/// Since "out" is not stored, a crash undoes it. A parked record is out while it is redelivered.
///
/// No call on an open log blocks. A change is in memory, in order, when its call returns. It is
/// durable once a ticket that the shard took after it has passed (store_shard.h). Non-durable logs
/// and non-persistent records promise no durability. storage/FORMAT.md describes the bytes on disk,
/// and docs/internals/crash-safety.md says what a crash leaves.
class MessageLog {
 public:
  struct Options {
    std::string directory;  // created with the first file
    bool durable = true;    // false: files only when memory asks for it, and removed at open
    uint64_t queue_id = 0;  // for log lines
    uint8_t lane = 0;
    /// Keeps each segment a small part of the log, so that removing old records soon frees space.
    bool small_segments = false;
    /// Names the vhost and the queue, for log lines. It is called on the log's shard.
    std::function<std::string()> label = [] { return std::string("a queue"); };
    std::string_view vhost;  // whose share of the memory it uses; it outlives the log
    uint32_t window_ms = 0;  // see JobLog::set_window()
    /// Returns the queue's TTL for the records of a segment, by which recovery sees when waits end.
    std::function<uint64_t(uint32_t)> queue_ttl_ms = [](uint32_t) { return UINT64_MAX; };
    /// If given, segments with many parked records (StoreOptions::parked_listed_max) are told as
    /// batches, each of their records once to this while the log is opened.
    std::function<void(const RecoveredPark&)> in_batch;
    /// Sees each dying record, in the order of the log, while the log is opened.
    std::function<void(const RecoveredDying&)> see_dying;
    /// Sees each segment in the same way.
    std::function<void(const FoundSegment&)> see_segment;
    /// Says whether a header may be that of a dead letter without hops. Up to two records of each
    /// segment are shown to it while the log is opened.
    bool (*is_letter)(ByteSpan header) = nullptr;
  };

  /// Opens what is there (nothing: an empty log). Cost: segments and their ack logs, not messages,
  /// except for the unsealed tail. Damage is reported in the log and in damaged_count(), skipped
  /// and never served.
  static Result<std::unique_ptr<MessageLog>> open(StoreShard& shard, const Options& options);
  ~MessageLog();
  MessageLog(const MessageLog&) = delete;
  MessageLog& operator=(const MessageLog&) = delete;

  // -- Appending

  /// Copies the record behind the others. Errors: StoreError::disk_full while the disk alarm is on.
  Result<Position> append(const RecordParts& parts);

  // -- Fresh records, in order

  uint64_t fresh_count() const { return fresh_count_; }
  uint64_t fresh_bytes() const { return fresh_bytes_; }  // sum of body sizes
  /// The record at the cursor; does not move it.
  Fetch peek(Fetched& out);
  /// Makes what the last peek() gave `out` and moves the cursor behind it. Requires: last call was
  /// a peek() with ok.
  void take();
  /// Any live record by its position, e.g. a waiting or parked one. Does not change its state. If
  /// the position has its offset, this reads little more than the record.
  Fetch read(const Position& position, Fetched& out);
  /// Says that read() follows soon for these. Call it when a read has had to wait for the disk.
  void read_ahead(std::span<const Position> positions);
  /// Called (from this shard) when a pending peek or read is worth repeating.
  void set_waker(std::function<void()> waker);
  /// Names the file and the cause while reads of this log fail, and is "" otherwise. Such reads
  /// stay pending. The log repeats them with a growing pause and calls the waker each time.
  const std::string& read_failure() const;

  /// A fresh record anywhere behind the cursor goes out without its turn (it expired behind others,
  /// or recovery finishes its move); the cursor will skip it. `body_bytes`: of its body. False, and
  /// nothing happens, unless it is fresh. Ends a peek() like take() does. `position.offset` may be
  /// 0 for "unknown", here and in read().
  bool take_fresh(const Position& position, uint32_t body_bytes);

  /// The first fresh record at or behind `from`, wherever the cursor stands; nothing is moved. One
  /// call after the other in ascending order costs one step each. None: there is no other one.
  /// Damaged ones are passed over.
  Fetch next_fresh(const Position& from, Fetched& out);
  /// Like next_fresh(), but reads only the recovered segments in which a record may have its own
  /// time to live. Advances `search` past the record.
  Fetch next_recovered(TtlSearch& search, Fetched& out);
  /// Reports whether there is such a segment.
  bool has_recovered_ttl() const;
  /// Every present record lies before this position, and no later one does. Its offset is 0.
  Position end_position() const;
  bool cursor_has_passed(const Position& position) const;
  bool is_fresh(const Position& position) const;
  /// Undoes take_fresh(). Returns false and does nothing if the cursor has passed the record.
  bool restore_fresh(const Position& position, uint32_t body_bytes);

  // -- For an owner that takes records in an order of its own

  RecordState state_of(const Position& position) const;
  /// Finds the first record at or after `from` that has not ended, or that is out, and moves `from`
  /// behind it.
  Fetch next_live(Position& from, bool only_out, Fetched& out);
  /// Says that read() follows soon. It only warms the processor's cache.
  void prefetch(const Position& position, uint32_t body_bytes) const;
  std::optional<Position> last_fresh() const;
  bool cursor_is_at(const Position& position) const;
  /// Moves the cursor past the records that take_fresh() has taken, which frees their memory.
  /// If `offset_of` knows where a fresh record begins, those before it are not read again.
  void advance_cursor(const OffsetOf& offset_of = {});
  /// Unless `changes` is null, the log adds to it the records that end, or are requeued, parked or
  /// fresh again. It does not report a purge.
  void report_changes_to(std::vector<Run>* changes);

  // -- Urgent records, which the owner may take ahead of the others with take_fresh()

  /// Marks the record that has just been appended to a durable log. The ticket that makes the
  /// record durable also covers the mark.
  void mark_urgent(const Position& position);
  bool is_urgent(const Position& position) const;
  /// Returns false if no fresh record is urgent.
  bool may_have_urgent() const { return may_have_urgent_; }
  /// Finds the first fresh record that is urgent. It may end a peek().
  Fetch peek_urgent(Fetched& out);

  // -- Deliveries. The log assumes that each record the cursor has passed was delivered, and that
  // no raised counter was. These calls store the exceptions. They owe no durability.

  /// The record is delivered with `counter`. With `promptly`, the write starts in this turn. A
  /// fresh record with counter 0 needs this call only if wants_notes_from() is true.
  void note_delivery(const Position& position, uint32_t counter, bool promptly, uint32_t count = 1);
  bool wants_notes_from(const Position& position) const {
    return position.segment <= last_noted_segment_;
  }
  /// The records were taken out with `counter`, but no client receives them.
  void note_no_delivery(const Run& run, uint32_t counter);
  /// The record has come back with the counter that it was delivered with.
  void note_free_return(const Position& position, uint32_t counter);
  /// Returns whether the record was delivered before a restart or before a free return.
  bool was_delivered(const Position& position) const;
  /// Returns whether the record was delivered since its counter was last raised.
  bool counter_was_shown(const Position& position) const;
  /// The queue has let the parked record in. That holds until it is parked or requeued again.
  void note_admitted(const Position& position);
  bool was_admitted(const Position& position) const;

  // -- State changes of records that are not fresh

  /// A waiting or parked record goes out with a delivery or a move.
  void take_back(const Position& position, uint32_t count = 1);
  /// Out (or waiting, or parked) to gone: acknowledged, or moved and the move is durable.
  void settle(const Run& run);
  /// Out to waiting. `counter`: the raised one, stored if it differs from `stored_counter`.
  void requeue(const Run& run, uint32_t counter, bool counter_raised);
  /// Out to parked, or parked to parked anew (postponed). Neighbours can share a call if the
  /// position has no offset and the event no error text.
  void park(const Position& position, const ParkEvent& event, uint32_t count = 1);
  /// Out to dying. A record that is found dying when the log is opened is out.
  void mark_dying(const Position& position, const DyingEvent& event);
  /// A new last error text, without another change. Kept to 4 KiB; empty: nothing happens.
  void note_error(const Position& position, std::string_view error);
  /// The last error text that park(), mark_dying() or note_error() gave a record that is not gone
  /// ("" if none). Call it right after the record's peek() or read(), or it may block on the disk.
  std::string park_error(const Position& position);
  /// True unless the record is gone (or was never there).
  bool live(const Position& position) const;
  /// Everything but what is out becomes gone: fresh, waiting and parked. O(segments).
  void purge(PurgeRescue* rescue = nullptr);

  // -- Moves into this log (records appended with an origin)

  /// The source's drop is durable: the record that came from `origin` need not be remembered any
  /// longer. Until then its segment is neither recycled nor forgotten, also when the record itself
  /// was settled. Unknown: ignored.
  void close_move(const Origin& origin);
  /// Whether a record came from `origin` whose move is not closed yet, settled here or not.
  bool holds_move(const Origin& origin) const;
  bool has_open_moves() const;

  // -- Recovery (valid until the first append or state change)

  const std::vector<RecoveredPark>& recovered_parked() const;
  const std::vector<ParkedBatch>& recovered_batches() const;
  const std::vector<RecoveredOrigin>& recovered_origins() const;
  void forget_recovered();  // frees the lists

  /// The park events of these records, which are durable, will be wanted again: they become part of
  /// the segment's batch, as if recovery had found them so, and `entry_body_bytes` is what is then
  /// said of their bodies. False: not now. `last_due_ms`: of these.
  bool keep_parked(uint32_t segment, std::span<const uint32_t> ordinals, uint64_t last_due_ms);
  /// The `at_most` records of a batch whose waits end first; each is given once, and one may be
  /// gone meanwhile. `done` is called on this shard, later; never once the log has ended. One call
  /// for a batch after the other. While the files cannot be read, `done` waits (read_failure()).
  /// Unless `chosen` is empty, it gives only the ordinals that are set there.
  void read_parked(uint32_t segment, size_t at_most, std::function<void(ParkedRead)> done,
                   std::vector<bool> chosen = {});

  // -- Figures

  uint64_t damaged_count() const;
  uint64_t segment_count() const;
  uint64_t disk_bytes() const;
  uint64_t memory_bytes() const;
  /// Called (from this shard) when one of these may have changed without a call of the owner's:
  /// something was written, or removed. At rest all of them have been told.
  void set_size_watcher(std::function<void()> watcher);

  /// Removes all files. The log is unusable after it. The caller has made the removal of its owner
  /// durable.
  void destroy();
  /// For a clean stop: hands over everything that is in memory, without waiting.
  void hand_over_all();

 private:
  friend class BacklogLog;
  friend class FailureLog;
  friend class JobLog;
  friend class LastParks;
  friend class StreamLog;
  MessageLog();
  std::unique_ptr<LogState> state_;
  uint64_t fresh_count_ = 0;
  uint64_t fresh_bytes_ = 0;
  uint32_t last_noted_segment_ = 0;  // the last one in which recovery found undelivered records
  bool may_have_urgent_ = false;
};

}  // namespace tarry
