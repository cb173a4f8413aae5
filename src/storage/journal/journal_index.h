#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "storage/format/journal_codec.h"
#include "storage/journal/journal_file.h"
#include "storage/journal/journal_slice.h"

namespace tarry {

class SegmentFiles;

/// Knows the files of the journal, and which of their bytes still count for which stream. It
/// reflects committed records only. A start builds it with the same calls as the running broker.
class JournalIndex {
 public:
  /// A segment of which the journal holds less than `small_bytes` is small, and stays there.
  explicit JournalIndex(uint32_t small_bytes) : small_bytes_(small_bytes) {}

  /// What the journal knows about a segment.
  struct Summary {
    uint32_t number = 0;
    uint64_t incarnation = 0;
    bool has_records = false, has_acks = false;  // the journal holds bytes of that stream
    bool has_file = false;                       // JournalRecord::has_file
    uint64_t bytes = 0;                          // that it takes in the journal
    bool small = false;
    bool damaged = false;                 // one of its records failed its checksum at the start
    std::shared_ptr<SegmentFiles> owner;  // null if its log is not open
  };

  // -- Any thread

  /// Returns the pieces that overlap [from, to).
  JournalSlice slice(const SegmentKey& segment, bool ack_log, uint64_t from = 0,
                     uint64_t to = UINT64_MAX) const;
  bool holds(const SegmentKey& segment, bool ack_log) const;
  /// Returns nothing if the journal holds no bytes of the segment.
  std::optional<Summary> summary(const SegmentKey& segment) const;
  /// Lists the segments of a log of which the journal holds bytes, by ascending number.
  std::vector<Summary> segments_of(uint64_t queue_id, uint8_t lane) const;
  /// Lists all segments of which the journal holds bytes, in ascending order.
  std::vector<SegmentKey> segments() const;
  /// Registers the object through which the segment's bytes can be moved to its files.
  void adopt(const std::shared_ptr<SegmentFiles>& owner);

  /// Returns the position after the last committed record.
  JournalPosition end() const;

  // -- The barrier's thread, or a start

  const std::deque<std::shared_ptr<JournalFile>>& files() const { return files_; }
  void add_file(std::shared_ptr<JournalFile> file);
  /// Forgets the last file, which has no committed records.
  void drop_last_file();
  /// Reports whether a reader holds the oldest file.
  bool oldest_file_is_read() const { return files_.front().use_count() > 1; }
  void drop_oldest_file();

  /// Applies a record at `position`. `intact` is false if its payload fails its checksum.
  void apply(const JournalRecord& record, JournalPosition position, bool intact = true);
  /// Applies `records`, which are encoded and follow the last file's committed ones.
  void commit(ByteSpan records);
  /// Says that the last file's records end at `offset`.
  void set_end(uint32_t offset);

  /// Looks at up to `count` of the segments that were written to the oldest file. Returns those
  /// that still have bytes there, and does not look at the others again.
  std::vector<SegmentKey> segments_in_oldest_file(size_t count = SIZE_MAX);
  /// Reports whether segments_in_oldest_file() has found that no segment needs that file.
  bool oldest_file_is_dead() const { return written_segments_.front().empty(); }
  /// Returns how much room the segments need that stay in the journal.
  uint64_t resident_bytes() const { return resident_bytes_; }
  /// Counts a segment as one that stays although it is not small.
  void keep(const SegmentKey& segment);

 private:
  struct Extent {
    uint32_t offset = 0, bytes = 0;  // in the stream
    JournalPosition place;
    uint32_t end() const { return offset + bytes; }
  };
  struct Stream {
    std::vector<Extent> extents;  // ascending and disjoint
    bool sealed = false;
  };
  struct Entry {
    uint64_t incarnation = 0;
    std::array<Stream, 2> streams;  // records, then acks
    uint64_t bytes = 0;             // of the extents, with a head for each
    std::optional<uint32_t> last_file;  // the last one whose written segments include this one
    bool has_file = false, kept = false, damaged = false;
    std::weak_ptr<SegmentFiles> owner;

    const Stream& stream(bool ack_log) const { return ack_log ? streams[1] : streams[0]; }
    Stream& stream(bool ack_log) { return ack_log ? streams[1] : streams[0]; }
  };
  using Entries = std::map<SegmentKey, Entry>;

  // These need the mutex.
  void apply_locked(const JournalRecord& record, JournalPosition position, bool intact);
  void write(const JournalRecord& record, JournalPosition position, bool intact);
  static void replace(Entry& entry, Stream& stream, uint32_t from, uint32_t to,
                      std::optional<Extent> extent);
  void clear(Entry& entry);
  uint64_t resident_bytes_of(const Entry& entry) const;
  Summary summarize(const Entries::value_type& entry) const;
  const std::shared_ptr<JournalFile>* find_file(uint32_t sequence) const;

  const uint32_t small_bytes_;
  /// It guards all changes. The barrier's thread makes all of them but those of adopt(), and so
  /// reads the files and the counter without it.
  mutable std::mutex mutex_;
  Entries entries_;
  std::deque<std::shared_ptr<JournalFile>> files_;  // by ascending sequence number
  std::deque<std::vector<SegmentKey>> written_segments_;  // for each of these files
  JournalPosition end_;
  uint64_t resident_bytes_ = 0;
};

}  // namespace tarry
