#pragma once

#include <chrono>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "storage/journal/journal.h"
#include "storage/segment/segment_files.h"

namespace tarry {

/// Keeps the journal small by retiring its oldest file. What still counts in that file is first
/// written to the segments' own files or, for a small segment, appended to the journal again. It
/// works in short steps between the barrier's rounds, and only that thread may call it.
class JournalCleaner {
 public:
  struct Options {
    std::string data_dir;
    Durability durability = Durability::fsync;
    bool pauses = true;  // after an error; a test that runs the rounds itself needs no pause
  };
  JournalCleaner(FileSystem& files, Journal& journal, Options options)
      : files_(files), journal_(journal), options_(std::move(options)) {}

  /// While space is scarce, the journal keeps no spare files and as little else as it can.
  void set_space(uint64_t free_bytes, bool scarce);
  /// Notices that little is being written. The journal then shrinks as if space were scarce.
  void each_second();
  /// Moves a segment to its files soon, however little the journal holds of it.
  void request_write_back(const SegmentKey& segment) { requested_.insert(segment); }
  /// Retires all files that the journal has now, and reuses none of them. Then it runs `done`.
  void retire_all(Task done);

  bool has_work() const;
  /// Does some of the work. Requires that the journal has no pending record, and that everything
  /// written to segment files is durable, names included. Directories whose sync failed stay in
  /// `unsynced_directories`. `may_reuse` is false while retired files must not be overwritten.
  /// Returns true if it may have used disk space.
  bool step(std::set<std::string>& unsynced_directories, bool may_reuse);
  /// Moves segments to their files now. It requires what step() does, and returns false if some of
  /// them stay in the journal.
  bool write_back(const std::vector<std::shared_ptr<SegmentFiles>>& segments,
                  std::set<std::string>& unsynced_directories);

 private:
  /// Returns by how many bytes the journal exceeds its limit, or the lower one of a quiet journal.
  uint64_t excess_bytes(bool quiet) const;
  bool is_quiet() const;
  bool oldest_file_is_due() const;
  bool oldest_file_is_unwanted() const;
  void begin_or_end_retiring();
  void write_back_requested(std::set<std::string>& unsynced_directories);
  bool find_room_for(const std::vector<SegmentKey>& segments);
  void move_segments(std::set<std::string>& unsynced_directories);
  [[nodiscard]] FileError write_streams(SegmentFiles& segment,
                                        std::vector<std::shared_ptr<File>>& written,
                                        std::set<std::string>& unsynced_directories);
  [[nodiscard]] FileError sync_written(const std::vector<std::shared_ptr<File>>& written,
                                       bool at_once, std::set<std::string>& unsynced_directories);
  /// Returns the number of bytes that it copied.
  uint64_t copy_forward(const SegmentKey& segment);
  void warn(const std::string& what, const FileError& error);
  void pause();

  FileSystem& files_;
  Journal& journal_;
  const Options options_;
  const bool trusts_syncfs_ = files_.syncfs_is_reliable(options_.data_dir);
  uint64_t free_bytes_ = UINT64_MAX;
  bool scarce_ = false;
  bool lacks_room_ = false;  // until the next call of set_space()
  uint64_t quiet_seconds_ = 0, appended_before_bytes_ = 0;  // before those seconds
  std::vector<SegmentKey> to_move_;  // out of the oldest file
  std::set<SegmentKey> requested_;
  Task all_retired_;                       // It is set during retire_all().
  std::optional<uint32_t> last_unwanted_;  // the sequence number of a file
  std::vector<std::byte> buffer_;
  std::chrono::steady_clock::time_point paused_until_{}, next_warning_{};
};

}  // namespace tarry
