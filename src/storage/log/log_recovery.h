#pragma once

#include <map>
#include <set>
#include <utility>

#include "storage/files/inventory.h"
#include "storage/files/repairs.h"
#include "storage/format/segment_index.h"
#include "storage/log/ack_replay.h"
#include "storage/log/log_state.h"
#include "storage/log/parked.h"
#include "storage/segment/segment_opener.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {

/// Opens what a former run left in a log's directory (docs/internals/crash-safety.md). Blocks;
/// costs segments and ack logs, but for unsealed tails, which are read through, cut behind their
/// last whole record and sealed for good. It changes no file itself, and any failed open or read
/// makes it give up.
class LogRecovery {
 public:
  LogRecovery(LogState& log, const MessageLog::Options& options);
  [[nodiscard]] FileError run();

  std::string failure;  // after an error: the file and the cause
  Repairs repairs;

 private:
  struct Opening : OpenedSegment {
    explicit Opening(OpenedSegment opened) : OpenedSegment(std::move(opened)) {}
    Segment* segment = nullptr;
    SegmentSummary summary;
    std::vector<std::byte> index;  // encoded, if it was needed
    bool index_known = false;
    bool sealed = false;         // has its trailer
    bool index_written = false;  // and its whole index
    AckReplay events;
    bool in_batch = false;  // its parked records are only counted
    ParkedBatch batch;
  };

  // log_recovery_files.cc: what is done about the files that the opener has found
  Result<std::map<uint32_t, ListedSegment>> list();
  SegmentKey key_of(uint32_t number) const { return {options_.queue_id, options_.lane, number}; }
  void report_vanished(const std::vector<DirectoryEntry>& entries);
  void report_lost_ends();
  void finish_removal(const ListedSegment& found);
  void put_aside_acks(const ListedSegment& found, const OpenedStream& acks);
  void quarantine(const ListedSegment& found, const OpenedSegment& opened);
  void act_on_findings(const OpenedStream& stream, bool ack_log, bool is_new);
  /// Has the file unlinked if it is `empty`, and renamed to *.damaged otherwise.
  void discard(const std::string& path, bool empty);
  void forget_in_journal(const SegmentKey& key);
  void report_file(const std::string& path, const std::string& what);
  /// Only warns if the file `is_new`, which means that none of its segment's bytes were synced.
  void report_unless_new(bool is_new, const std::string& path, const std::string& what);
  /// Reports whether the stream's bytes from `offset` on may have been waiting for their sync.
  bool was_unsynced(uint32_t segment, bool ack_log, uint64_t offset) const;
  void warn_of_tear(const std::string& path, uint64_t offset) const;
  /// The size at the last clean stop, if that is known.
  std::optional<uint64_t> size_at_stop(const std::string& path) const;

  // These three set `failure` and return the error.
  FileError fail(const StoreFailure& why);
  FileError error_of(const StreamReader& stream) {
    return fail({stream.error(), stream.failure()});
  }
  FileError refuse(const std::string& path, uint64_t offset, const std::string& unknown);

  [[nodiscard]] FileError recover_segment(const ListedSegment& found);
  [[nodiscard]] FileError show_segment(Opening& opening);
  bool sample_has_letter(Opening& opening);
  [[nodiscard]] FileError tell_followers(Opening& opening);
  [[nodiscard]] FileError read_trailer(Opening& opening);
  [[nodiscard]] FileError scan(Opening& opening);
  /// Leaves out `records` records, which the bytes from `from` to `to` should have held.
  void skip_hole(Opening& opening, SegmentIndex& index, uint32_t records, size_t from, size_t to);
  /// The segment ends in something that is no whole record: a torn tail, unless it was stopped
  /// cleanly, or a later segment was sealed.
  void note_open_end(const Opening& opening, size_t from, size_t to);
  void report_open_ends();
  void seal(Opening& opening, SegmentIndex& index, uint32_t end);
  [[nodiscard]] FileError load_index(Opening& opening);
  [[nodiscard]] FileError read_acks(Opening& opening);
  void report_damaged_acks(uint32_t segment, size_t from, size_t to);
  [[nodiscard]] FileError take_stock(Opening& opening);
  void take_stock_of_run(Opening& opening, const IndexRun& run, uint32_t ordinal, uint32_t offset);
  void add_body(Opening& opening, const Position& position, uint32_t record_bytes);
  void add_parked(Opening& opening, const IndexRun& run, uint32_t ordinal, uint32_t offset);
  void add_dying(Opening& opening, const Position& position, uint32_t body_bytes);
  void keep_batch(Opening& opening);
  bool read_at(Opening& opening, uint32_t offset, std::span<std::byte> out) {
    return opening.records.read_buffered(out, offset, opening.summary.footer_offset);
  }

  LogState& log_;
  const MessageLog::Options& options_;
  StoreShard::Impl& shard_;
  FileSystem& files_;
  JournalIndex& journal_;
  const Inventory::Sizes* const inventory_;  // of this log at the last clean stop; null: unknown
  std::vector<std::string> open_ends_;       // what to report if a later segment was sealed
  std::set<std::string> discarded_;
};

}  // namespace tarry
