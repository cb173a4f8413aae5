#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <unordered_set>
#include <vector>

#include "storage/commit/chunk.h"
#include "storage/log/read_windows.h"
#include "storage/log/store_context.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/store.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {

class LogContext;
class ShardWipe;

/// Says whether a log is on one of its shard's lists, and where.
struct LogListPlace {
  static constexpr uint32_t kNone = UINT32_MAX;
  uint32_t index = kNone;
  explicit operator bool() const { return index != kNone; }
};

/// Logs that wait for the same kind of work on their shard. Adding or removing one takes constant
/// time.
class LogList {
 public:
  explicit LogList(LogListPlace LogContext::*place) : place_(place) {}

  size_t size() const { return waiting_.size() + due_.size(); }
  bool empty() const { return size() == 0; }
  /// Returns false if the log is on the list already.
  bool add(LogContext& log);
  void remove(LogContext& log);

  /// Takes up to `count` logs off the list. A pass takes those that were listed when it began, so a
  /// log that is added again cannot keep the others waiting.
  std::vector<LogContext*> take(size_t count = SIZE_MAX);
  /// Reports whether take() has left some logs of its pass.
  bool in_pass() const { return !due_.empty(); }
  /// Returns the logs that wait for the next pass.
  const std::vector<LogContext*>& waiting() const { return waiting_; }

 private:
  LogListPlace LogContext::*const place_;
  std::vector<LogContext*> waiting_, due_;
};

/// What is behind a StoreShard: the logs with something to write, the tickets, the chunk memory.
/// Own shard only, but for what `link.done` posts.
class StoreShard::Impl : public TurnHook {
 public:
  Impl(Store& store, Shard& shard);
  ~Impl() override;

  Ticket ticket() const { return owes_ ? epoch_ : epoch_ - 1; }
  bool passed(Ticket ticket) const { return ticket <= passed_; }
  void when_durable(Task task);
  void on_turn_end() override;

  // -- For logs

  void list_open(LogContext& log);
  /// The log has something to write. `owes`: somebody may wait for it.
  void list_dirty(LogContext& log, bool owes);
  /// The log has nothing that owes durability, but memory that could be written out if it is short.
  void list_spillable(LogContext& log);
  /// The log wants to be swept at this turn's end / looked at when it is idle.
  void list_sweep(LogContext& log);
  void list_lazy(LogContext& log);
  /// The log is idle. If its files are large enough to matter, a disk alarm wakes it.
  void list_resting(LogContext& log);
  /// Hands over what one log has, without closing the epoch.
  void submit_some(LogContext& log, bool new_spill_file = false);
  /// Makes the next ticket cover all that was handed over, even what nobody has waited for.
  void owe_durability() { owes_ = true; }
  void forget(LogContext& log);
  /// The removal goes with the next hand-over, or with send_removals().
  void remove_files(const Segment& segment);
  void send_removals();

  /// Returns events that were handed over and are not back yet, from an offset on. Read only their
  /// texts, because the barrier may be writing their checksums.
  std::optional<std::string_view> event_text(const SegmentFiles& files, uint64_t ack_offset) const;
  /// Returns where the events begin that were handed over and are not written yet, or UINT64_MAX.
  uint64_t first_awaited_event(const SegmentFiles& files) const;
  /// Says that the events from the offset `from` on now begin at `to`.
  void move_events(const SegmentFiles& files, uint64_t from, uint64_t to);

  Chunk* new_chunk(uint32_t bytes);
  void free_chunk_data(Chunk& chunk);
  /// Frees it, or leaves it until the barrier is done with it.
  void drop_chunk(Chunk* chunk);
  /// Chunks are smaller while many logs are active, since each of them has one partly filled.
  uint32_t chunk_bytes_max() const;
  void shed_memory();
  bool memory_short() const;
  bool disk_is_behind() const;

  LongReads& long_reads() { return long_reads_; }
  Shard& shard() { return shard_; }
  Store& store() { return store_; }
  StoreContext& context() { return context_; }

 private:
  void wake() { shard_.at_turn_end(TurnStage::storage, *this); }
  bool has_unhanded() const { return !dirty_.empty() || !removals_.calls.empty(); }
  void submit(bool sync);
  void send(std::unique_ptr<Submission> submission);
  void take_back(std::vector<std::unique_ptr<Submission>> done);
  void run_waiters();
  void relieve_memory();
  void note_behind_with_spills(bool behind);
  void on_lazy_timer();
  void arm_lazy_timer();

  Store& store_;
  StoreContext& context_;
  Shard& shard_;
  BarrierLink link_;
  std::shared_ptr<Impl*> alive_;  // null pointee: destroyed
  ChunkPool pool_;
  LongReads long_reads_{shard_};
  std::unordered_set<Chunk*> orphans_;
  struct HandedEvents {
    const SegmentFiles* files;
    uint64_t offset;
    std::shared_ptr<std::vector<std::byte>> events;
  };
  std::deque<HandedEvents> handed_events_;  // they come back in this order

  LogList dirty_, spillable_, sweep_, lazy_;
  std::unordered_set<LogContext*> resting_;
  Submission removals_;
  size_t new_spill_files_ = 0;  // that the barrier has not given back yet
  bool behind_with_spills_ = false;

  Ticket epoch_ = 1, passed_ = 0, submitted_sync_ = 0;
  bool owes_ = false;
  bool sync_outstanding_ = false;
  bool age_due_ = false;
  struct Waiter {
    Ticket ticket;
    Task task;
  };
  std::deque<Waiter> waiters_;
  Timer age_timer_, lazy_timer_;
  std::unique_ptr<ShardWipe> wipe_;
};

}  // namespace tarry
