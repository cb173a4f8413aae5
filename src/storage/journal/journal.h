#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <vector>

#include "storage/files/inventory.h"
#include "storage/journal/journal_index.h"
#include "storage/journal/journal_load.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/storage/store.h"

namespace tarry {

/// Writes the journal, in which one sync commits the small writes of any number of queues
/// (JOURNAL.md). Records wait in memory until they are committed, so a failed write or sync is
/// repeated in a new file without help from the caller. Only the barrier's thread may call it,
/// unless a function says otherwise.
class Journal {
 public:
  Journal(FileSystem& files, std::shared_ptr<OpenFiles> open_files, std::string data_dir,
          Durability durability, const JournalSizes& sizes);

  /// Reads what earlier runs wrote. The thread that opens the store calls it before anything else.
  Result<LoadedJournal, StoreFailure> load(const Inventory& inventory, bool accept_loss);
  /// Replaces the last run's inventory with one that names the journal's files. The thread that
  /// opens the store calls it before any log changes.
  [[nodiscard]] FileError begin_inventory();
  /// Writes the inventory if a file has its first records, or if an earlier attempt has failed. The
  /// latter goes for the manifest too.
  void update_inventory();
  /// Allows new writes. Call it once the stored format version is one that has a journal.
  void enable() { enabled_ = sizes_.write_bytes > 0; }
  bool enabled() const { return enabled_; }
  const JournalSizes& sizes() const { return sizes_; }
  /// Any thread may call it, and the index says which of its functions are safe there.
  JournalIndex& index() { return index_; }

  // -- Appending

  /// Adds a record whose payload is the concatenation of `payload`.
  void append(JournalRecord record, std::span<const ByteSpan> payload = {});
  /// Runs `task` once everything appended so far is committed.
  void when_committed(Task task);
  /// Reports whether any record is not committed yet.
  bool pending() const { return !pending_.empty() || !when_committed_.empty(); }
  /// Reports whether a confirm depends on one of them.
  bool owes_commit() const { return owed_bytes_ > 0; }
  /// Reports whether one of those may not be with the kernel yet.
  bool owes_write() const { return written_bytes_ < owed_bytes_; }
  /// Hands the pending records to the kernel. At durability `os`, that commits them.
  [[nodiscard]] FileError write();
  /// Makes the pending records durable and shows them to readers.
  [[nodiscard]] FileError commit();
  /// Commits as durability `fsync` does.
  [[nodiscard]] FileError commit_and_sync() {
    needs_sync_ = true;
    return commit();
  }
  /// Syncs the records that were written, also at durability `os`.
  [[nodiscard]] FileError sync();
  /// The action and the path of the last call that failed.
  const char* failed_action() const { return failed_action_; }
  const std::string& failed_path() const { return failed_path_; }

  // -- Marks

  /// Says that the stream's files are synced up to `end`. The next write() hands that to the
  /// kernel, and it causes no sync.
  void mark_synced(const Manifest::Stream& stream, uint64_t end);
  /// Call it once a second. It makes marks pending that no commit has taken along since the last
  /// call.
  void commit_old_marks();

  // -- The manifest of a cluster's node

  const Manifest& manifest() const { return manifest_; }
  /// Keeps a manifest from now on, which begins with what the start has found. Call it before
  /// begin_inventory().
  void begin_manifest(const Manifest::Progress& progress, Manifest::Ends ends);
  bool keeps_manifest() const { return keeps_manifest_ && enabled_; }
  /// Says where a stream ends. Unless `is_durable` is set, more bytes count from the next stamp on.
  void note_end(const Manifest::Stream& stream, uint64_t end, bool is_durable = false);
  /// Says that a queue's directory is about to be removed. Returns true if the record has to be
  /// committed before that.
  [[nodiscard]] bool forget_files_of(uint64_t queue_id);
  /// Appends a stamp unless it repeats the last one. All files have to be synced with it.
  void stamp(const Manifest::Progress& progress);

  // -- Files

  /// Removes the oldest file, or keeps it as a spare. Requires that no segment has bytes in it, and
  /// that no reader holds it.
  [[nodiscard]] FileError retire_oldest_file(bool may_reuse);
  /// Lets the next record begin a new file. Requires that no record is pending.
  [[nodiscard]] FileError end_file();
  /// Reports whether new records go to the oldest file.
  bool writes_oldest_file() const { return active_ && index_.files().size() == 1; }
  void drop_spares();
  /// For a full disk: removes the oldest files as far as only removed segments have bytes in them,
  /// even if the records of those removals cannot be written. If that frees nothing, the next write
  /// goes to the reserve.
  void make_room();
  /// Continues in the reserve, if copying so many bytes there frees an oldest file that is larger.
  /// Returns true if there is room for them afterwards.
  bool take_reserve_for_copies(uint64_t bytes);
  /// Sets a file aside for a full disk, once the journal is large enough for that to pay.
  /// Returns true if it has made that file now.
  bool keep_reserve();
  /// Returns how many bytes can be appended without new blocks.
  uint64_t room_bytes() const;
  /// Returns how many bytes were ever appended, apart from copies.
  uint64_t appended_bytes() const { return appended_bytes_; }
  /// Returns the name of each file and the end of what was written to it.
  Inventory::Sizes written_ends() const;

 private:
  [[nodiscard]] FileError begin_file();
  [[nodiscard]] FileError write_pending();
  /// Ties the heads from `from` on to their places behind the last file's committed records.
  void seal_heads(std::vector<std::byte>& records, size_t from) const;
  /// At durability `os`, records are confirmed before their sync, so any hole is a loss.
  bool writes_marks() const { return durability_ == Durability::fsync; }
  void add_mark(JournalRecord mark);
  /// `is_news` is false after a commit of marks alone, whose own mark needs no sync.
  void mark_commit(bool is_news);
  /// Makes the marks the first pending records.
  void take_marks();
  void write_marks();
  void cut_torn_files();
  /// Both leave out the oldest `skipped` files. After a success of the second one, there may be no
  /// inventory at all.
  [[nodiscard]] FileError write_inventory(size_t skipped);
  [[nodiscard]] FileError replace_inventory(size_t skipped);
  [[nodiscard]] FileError replace_manifest(JournalPosition place);
  void extend_to(uint64_t end);
  [[nodiscard]] static FileError write_zeros(File& file, uint64_t from, uint64_t to);
  /// Returns true if it removed a file.
  bool drop_dead_files();
  uint64_t reserve_bytes() const { return sizes_.file_bytes / 8; }
  std::string reserve_path() const { return directory_ + "/" + kJournalReserveName; }
  [[nodiscard]] FileError sync_names();
  void show_pending();
  void abandon_file();
  FileError failed(const char* action, const std::string& path, const FileError& error);

  FileSystem& files_;
  const std::shared_ptr<OpenFiles> open_files_;
  const std::string data_dir_, directory_;
  const Durability durability_;
  const JournalSizes sizes_;
  JournalIndex index_;
  Manifest manifest_;
  Manifest::Progress stamped_;
  bool enabled_ = false, keeps_manifest_ = false;

  std::shared_ptr<File> active_;  // the index's last file, or null if the next write begins one
  uint32_t synced_end_ = 0;       // of that file
  uint32_t next_sequence_ = 1;
  std::vector<std::string> spare_paths_;
  bool has_reserve_ = false;
  bool bytes_unsynced_ = false, names_unsynced_ = false, directory_unsynced_ = true;
  bool inventory_lacks_files_ = false;
  uint64_t appended_bytes_ = 0;

  std::vector<std::byte> pending_;  // encoded records that follow the committed ones
  size_t written_bytes_ = 0;        // of those
  size_t owed_bytes_ = 0;           // up to the last record that a confirm depends on
  bool needs_sync_ = false;         // an older file will be retired because of a pending record
  bool has_news_ = false;           // a pending record is no mark
  /// The encoded marks that follow the committed records. It is empty while records are pending.
  std::vector<std::byte> marks_;
  size_t marks_written_bytes_ = 0;
  bool marks_wait_ = false, marks_are_old_ = false;  // for a commit
  std::vector<Task> when_committed_;
  FileError unreported_;  // of a commit that append() began
  const char* failed_action_ = "";
  std::string failed_path_;
};

}  // namespace tarry
