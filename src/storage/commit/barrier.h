#pragma once

#include <array>
#include <atomic>
#include <chrono>
#include <condition_variable>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "storage/commit/journal_cleaner.h"
#include "storage/files/disk_alarm.h"
#include "storage/files/repairs.h"
#include "storage/journal/journal.h"
#include "storage/segment/replicator.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/storage/store.h"

namespace tarry {

struct Chunk;
class Barrier;

/// One thing for the barrier to do to a segment.
struct BarrierCall {
  /// A follower makes the copied kinds. It keeps their bytes, as the leader wrote them, in
  /// `events`.
  enum class Kind : uint8_t {
    records,
    dead,
    events,
    seal,
    remove,
    copied_records,
    copied_events,
    copied_footer,
  };
  Kind kind{};
  std::shared_ptr<SegmentFiles> files;
  uint32_t offset = 0;             // records, dead: where; seal: where the records end
  std::span<std::byte> bytes;      // records, in `chunk`
  uint32_t dead_bytes = 0;         // dead
  OrdinalRun ordinals;             // dead
  std::vector<OrdinalRun> elided;  // records
  std::shared_ptr<std::vector<std::byte>> events;
  uint64_t events_offset = 0;  // where in the ack log they go
  Chunk* chunk = nullptr;      // records: kept by the shard until the submission is back
  bool recycle = false;        // remove: nobody else works on its file
  uint32_t final_end = 0;  // records, set by the barrier: what SegmentFiles::add_records returned
};

/// What a shard hands over at once. Goes back to the shard when it is durable.
struct Submission {
  uint64_t epoch = 0;    // 0: only a part of what the shard has
  bool sync = false;     // somebody waits
  bool durable = false;  // owes a sync at level fsync
  bool new_spill_file = false;  // It gives a transient log its file.
  uint64_t position = 0;        // On a leader, it goes back only when this has passed.
  std::vector<BarrierCall> calls;

  BarrierCall& add(BarrierCall::Kind kind, std::shared_ptr<SegmentFiles> files,
                   uint32_t offset = 0) {
    BarrierCall& call = calls.emplace_back();
    call.kind = kind;
    call.files = std::move(files);
    call.offset = offset;
    return call;
  }
};

/// A shard as the barrier knows it.
struct BarrierLink {
  /// Gets what has become durable, in order, and posts it to the shard. The barrier's thread calls
  /// it, or on a leader the thread that receives the last acknowledgement.
  std::function<void(std::vector<std::unique_ptr<Submission>>)> done;
  /// Called on the barrier's thread about once a second while the disk alarm is on.
  std::function<void()> wants_room = [] {};

 private:
  friend class Barrier;
  /// Reports whether the shard has handed over anything that is not durable yet.
  bool has_changes() const;
  void mark_unsynced();
  void list_unsynced(const std::shared_ptr<SegmentFiles>& files, uint64_t& last_rank);
  /// Gives submissions back in order. Those that owe a sync go only with `all_durable`.
  void publish(bool all_durable, Replicator* replicator);
  void publish_when_passed(Replicator& replicator, std::vector<std::unique_ptr<Submission>> ready);
  void release_footers();

  std::deque<std::unique_ptr<Submission>> outstanding;
  std::vector<std::shared_ptr<SegmentFiles>> unwritten, unsynced;
  std::vector<std::shared_ptr<SegmentFiles>>
      removed;                        // the ack logs go once the directory is synced
  std::set<std::string> directories;  // names changed, to be synced
  /// The file that `unsynced` began with, and its rank among those of all links. syncfs reports the
  /// errors since its descriptor was opened, so it has to be called on the earliest one.
  std::shared_ptr<File> first_written;
  uint64_t first_written_rank = 0;
  bool needs_syncfs = false;  // some of `unsynced` have released their files
  std::chrono::steady_clock::time_point unsynced_since{};
  bool anything_unsynced = false, sync_wanted = false, failing = false;
  bool out_of_room = false;  // the last failure was a full disk
  uint64_t failures = 0;  // in a row

  struct Footer {
    std::shared_ptr<SegmentFiles> files;
    uint32_t offset = 0;
    std::vector<std::byte> bytes;
  };
  std::vector<Footer> footers;  // They wait until their records are durable.
  uint64_t position = 1;        // of its last change on a leader, or else of what the start found
  bool has_shipped = false;     // in this round
};

/// Group commit: one thread writes what the shards hand over, syncs what somebody waits for, and
/// reports that. Small writes share the journal and large ones go to their segments' files. The
/// next round starts as soon as the last one ends. What could not be written or synced stays in
/// memory and is tried again in a new file, while its waiters wait.
///
/// barrier.cc has the rounds, barrier_alarm.cc the disk alarm, barrier_journal.cc the use of the
/// journal, barrier_removal.cc the removal of segments, barrier_acks.cc the replacement of ack
/// logs, and barrier_replication.cc what only the nodes of a cluster need.
class Barrier {
 public:
  struct Options {
    std::string data_dir;
    Durability durability = Durability::fsync;
    uint64_t disk_free_min_bytes = 0;
    std::shared_ptr<SegmentPool> pool;
    /// Half of these descriptors cache open files. The other half is for files that were written
    /// and wait for their sync.
    size_t files_max = 0;
    JournalSizes journal;
    std::function<void()> each_second;  // called on the barrier's thread
    bool manual = false;                // It has no thread. A follower or a test calls run_round().
    bool cleaner_pauses = true;
    bool numbers_return = false;  // A removed segment's number may be used again, as on a follower.
  };
  /// Nobody waits for the files of a deleted queue to go, so many queues share a wake-up.
  static constexpr std::chrono::milliseconds kRemovalPatience{50};

  Barrier(FileSystem& files, Options options);
  ~Barrier();

  // -- Any thread

  void attach(BarrierLink& link);
  /// Forgets the link, after waiting for what it handed over, but not for ever if the disk fails.
  /// No more `done`.
  void detach(BarrierLink& link);
  void submit(BarrierLink& link, std::unique_ptr<Submission> submission);
  /// Runs `task` on the barrier's thread, between two rounds, after all that was submitted before
  /// it was applied. False, and nothing happens, once finish() was called. It does
  /// not wake the thread if that will wake by itself within `patience`.
  bool run(Task task, std::chrono::milliseconds patience = {});
  /// Ends its thread after a last round. True if all that was ever handed over has been written.
  /// Called once, or by the destructor.
  bool finish();
  /// Has the barrier's thread look at the free space, and waits for that.
  void check_free_space_now();
  /// Does the same without waiting. Whoever writes to the data directory without the barrier calls
  /// it after each MiB or so.
  void check_free_space_soon();
  /// Repeats repairs that found the disk full. Appends are refused until they are made.
  void finish_repairs(Repairs repairs);
  /// Reports whether writes fail because the disk is full.
  bool out_of_room() const { return out_of_room_.load(std::memory_order_relaxed); }
  DiskAlarm& alarm() { return alarm_; }
  /// Keeps the alarm on, without refusing appends, until it is called with "".
  void set_definitions_failure(const std::string& failure);
  const std::shared_ptr<OpenFiles>& open_files() { return open_files_; }
  /// Other threads may use only those of its functions that say so.
  Journal& journal() { return journal_; }
  /// Reads the journal of earlier runs. Call it once, before anything is submitted.
  Result<LoadedJournal, StoreFailure> load_journal(const Inventory& inventory, bool accept_loss);
  /// Ends the validity of the last run's inventory. Returns "" or the error line.
  [[nodiscard]] std::string begin_inventory();
  /// Sends small writes to the journal from now on.
  void enable_journal();
  /// Lets the journal retire files. Call it when the logs are open and their repairs are queued.
  void begin_cleaning();
  void repair_in_journal(std::vector<Repairs::JournalStep> steps);
  /// Has the journal's bytes of a segment written to its files.
  void request_write_back(const SegmentKey& segment);
  /// Replaces all files of the journal. `done` runs on the barrier's thread when they are gone.
  void retire_journal(Task done);
  /// Runs `task` after a round that has synced everything, so that it may call install_acks().
  void when_all_synced(Task task);
  /// Makes the journal forget a queue. `removed` runs on the barrier's thread once that is durable.
  void remove_queue(QueueId id, Task removed);

  /// Makes this the barrier of a leader, or with null that of a follower. Call it before any link
  /// is attached.
  void replicate(Replicator* replicator);
  /// Does what Journal::begin_manifest() does.
  void begin_manifest(const Manifest::Progress& progress, Manifest::Ends ends);
  /// Gives the next stamp the sequence number up to which the definitions are durable.
  void set_definitions_sequence(uint64_t sequence) { definitions_sequence_ = sequence; }
  /// Has a leader's stamp written with the next lazy sync, even if no log changes. Any thread.
  void stamp_soon() {
    (void)run([this] { journal_link_.mark_unsynced(); });
  }
  /// Runs `task` on the barrier's thread once all that was submitted before can be read back.
  void when_readable(Task task);
  /// Returns true while a removed segment's mark may still be on the disk. It is for a barrier
  /// without a thread.
  bool has_unfinished_removals() const {
    return !forgetting_.empty() || !journal_link_.directories.empty();
  }
  /// On a leader, it returns for how long the present round has been running, or 0.
  int64_t round_age_ms() const;

  // -- The barrier's thread, or a test

  /// One round. `lazily_too`: also syncs what nobody waits for. Returns true if anything was done.
  bool run_round(bool lazily_too);
  void check_free_space();
  /// Looks at the free space, repeats repairs, and gives space back during an alarm.
  void each_second();
  /// Makes the staged file its segment's ack log, with the old log's events from `copied_from` on.
  /// Requires that everything is synced. After an error the old log stays.
  [[nodiscard]] FileError install_acks(StagedAcks& staged, uint64_t copied_from);
  /// Writes nothing more for a queue whose directory is about to be removed. Call it from a task.
  void give_up(QueueId id);
  /// Says that a follower has submitted everything up to this stamp.
  void reach(const Stamp& stamp) { reached_ = stamp; }

 private:
  struct Incoming {
    BarrierLink* link = nullptr;
    std::unique_ptr<Submission> submission;
    Task task;
    Submission* applied = nullptr;
  };
  void thread_main();
  void run_last_rounds();
  bool wait_for_work();
  void publish(const std::vector<BarrierLink*>& links, const std::vector<BarrierLink*>& synced);
  void apply(BarrierLink& link, BarrierCall& call);
  void apply_and_ship(BarrierLink& link, BarrierCall& call);
  void ship_round(const std::vector<Incoming>& batch);
  void add_footer(BarrierLink& link, const BarrierCall& call, std::vector<std::byte> footer);
  void write_waiting_footers(std::chrono::milliseconds patience);
  bool flush_wanted() const { return !flushes_[0].empty() || !flushes_[1].empty(); }
  void remove(BarrierLink& link, const std::shared_ptr<SegmentFiles>& files, bool may_recycle);
  void drop_given_up(const std::vector<BarrierLink*>& links);
  void prepare_retry(BarrierLink& link);
  [[nodiscard]] FileError unlink(LogStream& stream);
  void write_link(BarrierLink& link, const std::vector<BarrierLink*>& all);
  [[nodiscard]] FileError write_stream(BarrierLink& link, SegmentFiles& files, LogStream& stream);
  void finish_removals(BarrierLink& link);
  void unlink_ack_log(SegmentFiles& files);
  /// Returns false if the stream has to be written to its file.
  bool write_to_journal(BarrierLink& link, const std::shared_ptr<SegmentFiles>& files,
                        LogStream& stream);
  void check_journal(const FileError& error);
  void write_links(const std::vector<BarrierLink*>& links, bool may_retry);
  bool stamp_if_syncing(const std::vector<BarrierLink*>& links, bool everything, bool lazily_too);
  std::vector<BarrierLink*> sync_links(const std::vector<BarrierLink*>& links, bool everything,
                                       bool lazily_too);
  void update_failures(const std::vector<BarrierLink*>& links, bool was_attempt);
  bool cleaning_due() const;
  void clean_journal();
  bool install_due() const { return !after_sync_.empty() && !any_failing_; }
  void sync_replacement();
  bool sync_due(const BarrierLink& link, bool lazily_too) const;
  void sync_streams(const std::vector<BarrierLink*>& links);
  Result<bool> sync_at_once(const std::vector<BarrierLink*>& links);
  void sync_names(BarrierLink& link);
  void failed(BarrierLink& link, const std::string& path, const char* what, const FileError& error);

  FileSystem& files_;
  const Options options_;
  const bool trusts_syncfs_;
  const std::shared_ptr<OpenFiles> open_files_;

  Journal journal_;
  JournalCleaner cleaner_;
  bool cleans_ = false;
  /// It stands for the journal among the links. While it fails, no other link passes.
  BarrierLink journal_link_;
  /// Removed segments whose `.gone` mark stays until the journal has forgotten them.
  std::vector<std::shared_ptr<SegmentFiles>> forgetting_;
  std::set<uint64_t> given_up_;  // the queues that this round's tasks have given up
  std::deque<Task> after_sync_;
  std::shared_ptr<SegmentFiles> replaced_;  // Its new ack log has no durable name yet.

  Replicator* replicator_ = nullptr;  // only on a leader
  bool footers_wait_ = false;
  Stamp reached_;
  std::atomic<uint64_t> definitions_sequence_{0};
  std::array<std::vector<Task>, 2> flushes_;  // by the number of rounds that they have seen
  std::atomic<std::chrono::steady_clock::time_point> round_began_{};

  std::mutex mutex_;  // guards this group
  std::condition_variable wake_, round_over_;
  std::vector<Incoming> inbox_;
  std::chrono::steady_clock::time_point wakes_at_;  // The present or last wait ends by then.
  std::vector<BarrierLink*> links_;
  bool stopping_ = false, in_round_ = false, space_check_wanted_ = false;
  bool lost_ = false;  // a shard left before all of its was written
  std::string failure_;

  DiskAlarm alarm_{options_.data_dir, options_.disk_free_min_bytes};
  DiskAlarm::Causes causes_;
  std::atomic<bool> out_of_room_{false};
  uint64_t bytes_since_check_ = 0;
  Repairs repairs_;
  bool any_failing_ = false;
  uint64_t space_checks_ = 0, last_rank_ = 0;
  uint32_t unlinks_in_round_ = 0;
  uint32_t failed_rounds_ = 0;  // in a row
  std::chrono::steady_clock::time_point next_space_check_{}, next_retry_{};
  std::thread thread_;
};

}  // namespace tarry
