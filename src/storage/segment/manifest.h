#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "storage/journal/journal_index.h"
#include "tarrymq/storage/replication.h"

namespace tarry {

inline constexpr const char* kManifestName = "manifest";

/// What a cluster's node must find on its disk, however it has stopped (REPLICATION.md "Stamps").
/// It is the file `manifest` together with the journal's later records of the kind `in_file`. A
/// journal that has lost its end therefore gives an earlier stamp, and an intact one vouches for
/// the other files.
class Manifest {
 public:
  struct Stream {
    SegmentKey segment;
    bool ack_log = false;
    friend std::strong_ordering operator<=>(const Stream&, const Stream&) = default;
  };
  using Ends = std::map<Stream, uint32_t>;
  /// The payload of a record with the queue id 0.
  struct Progress {
    Stamp stamp;
    uint64_t definitions = 0;  // the sequence number of their database
    bool operator==(const Progress&) const = default;
  };
  struct Verdict {
    Stamp stamp;                      // up to which the disk has everything, apart from the losses
    std::vector<std::string> losses;  // one line for each
  };

  /// A start calls it before it applies the journal. A damaged file is logged and ignored.
  [[nodiscard]] FileError read(FileSystem& files, const std::string& data_dir);
  /// Takes any committed record of the journal.
  void apply(const JournalRecord& record, ByteSpan payload, JournalPosition place);
  /// Compares it with what a start has found. `found` must list the streams of removed segments
  /// with the largest end.
  Verdict check(const std::string& data_dir, const JournalIndex& journal, const Ends& found,
                uint64_t definitions) const;
  void reset(const Progress& progress, Ends ends);

  /// Writes the file, which stands for all records before `place`. They must all be durable.
  [[nodiscard]] FileError write(FileSystem& files, const std::string& data_dir,
                                JournalPosition place);
  /// The caller has to sync the directory.
  [[nodiscard]] FileError remove(FileSystem& files, const std::string& data_dir);
  bool has_file() const { return place_.has_value(); }
  /// Reports whether the file would be out of date without this journal file.
  bool needs(uint32_t sequence) const {
    return place_ && !sequence_precedes(sequence, place_->file);
  }
  /// Returns the end that a start would expect, or 0.
  uint32_t end_of(const Stream& stream) const;
  bool has_files_of(uint64_t queue_id) const;

 private:
  void forget(const SegmentKey& first, const SegmentKey& last);

  /// A stamp is synced together with the files, so a crash may have taken the ends of the last
  /// round. Those that no stamp follows do not count yet.
  Ends settled_, last_round_, unstamped_;
  Progress progress_;
  Stamp stamp_before_;
  std::optional<JournalPosition> place_;  // of the file
};

}  // namespace tarry
