#pragma once

#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "storage/format/change_codec.h"
#include "storage/segment/segment_opener.h"

// Finds out what a data directory holds without recovering it. It changes no file, and it blocks.

namespace tarry {

struct SurveyedStream {
  std::vector<LogStream::Part> parts;  // empty if there is nothing of the stream
  uint32_t size = kFileHeaderBytes;
};

struct SurveyedSegment {
  SegmentKey key;
  std::string directory;
  /// Its incarnation is 0 if the segment is of no use: it was being removed, or nothing says which
  /// segment its bytes belong to.
  SegmentExtent extent;
  SurveyedStream records, acks;
  bool body_files = false;
  bool retired = false, journaled = false;
  bool scanned = false;  // Its records were verified, and not taken on the word of a trailer.
  bool ends_with_record = false;  // The scan has ended at a whole record that nothing follows.
  bool damaged = false;  // Intact records follow the extent. Otherwise any rest is a torn tail.
  std::vector<PartFile> files;  // in the order of their removal
};

class SegmentSurvey {
 public:
  /// With `doubts_journal`, a footer does not vouch for the records that are in the journal.
  SegmentSurvey(FileSystem& files, std::string data_dir, const JournalIndex& journal,
                bool doubts_journal)
      : files_(files),
        data_dir_(std::move(data_dir)),
        journal_(journal),
        doubts_journal_(doubts_journal) {}

  /// Returns the segments in ascending order.
  Result<std::vector<SurveyedSegment>, StoreFailure> run();
  /// The ids of the queues for which run() has found a directory.
  const std::set<uint64_t>& queue_directories() const { return queue_directories_; }
  StreamReader reader(const SurveyedSegment& segment, bool ack_log) const;

 private:
  using Outcome = Result<void, StoreFailure>;
  using Logs = std::map<SegmentKey, std::vector<DirectoryEntry>>;  // with the segment number 0

  Outcome list_queue(uint64_t id, Logs& logs);
  Outcome survey(SurveyedSegment& segment, const ListedSegment& listed) const;
  static void measure_records(SurveyedSegment& segment, OpenedStream& stream, bool trusts_footer);

  FileSystem& files_;
  const std::string data_dir_;
  const JournalIndex& journal_;
  const bool doubts_journal_;
  std::set<uint64_t> queue_directories_;
};

/// Returns the digest of an ack log up to `end`. The reader keeps any error.
uint64_t digest_of_acks(StreamReader& log, uint32_t end);

class RecordScanner;

/// Returns the offset after the record or the skipped range at `at`, or 0 if none is intact there
/// and ends by `end`.
uint32_t end_of_intact(RecordScanner& scanner, uint32_t at, uint32_t end);

}  // namespace tarry
