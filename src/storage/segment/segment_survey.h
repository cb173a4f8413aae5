#pragma once

#include <functional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "storage/format/change_codec.h"
#include "storage/journal/journal_index.h"
#include "storage/segment/stream_reader.h"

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
  std::vector<std::string> paths;       // of all its files, in the order of their removal
  std::vector<std::string> void_paths;  // Nothing in these counts.
  std::vector<std::pair<std::string, FileHeader>> lost_headers;
};

struct SurveyFailure {
  FileError code;
  std::string text;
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
  Result<std::vector<SurveyedSegment>, SurveyFailure> run();
  /// The ids of the queues for which run() has found a directory.
  const std::set<uint64_t>& queue_directories() const { return queue_directories_; }
  StreamReader reader(const SurveyedSegment& segment, bool ack_log) const;

 private:
  struct Listed {
    std::vector<uint32_t> record_parts, ack_parts;
    bool retired = false;
  };
  struct PartFile {
    std::string path;
    bool ack_log = false;
    uint32_t index = 0;
    uint64_t size = 0;
    HeaderCheck check = HeaderCheck::bad;
    bool corrected = false;
    FileHeader header;
    uint64_t trailer_incarnation = 0;  // Only a file without a good header is asked for it.
  };
  using Outcome = Result<void, SurveyFailure>;

  Outcome list_queue(uint64_t id, std::map<SegmentKey, Listed>& listed);
  Outcome survey(SurveyedSegment& segment, Listed& listed);
  Outcome read_header(const SegmentKey& key, PartFile& part);
  void add_part(SurveyedSegment& segment, const PartFile& part) const;
  void add_journal(SurveyedSegment& segment, bool ack_log) const;
  Outcome measure_records(SurveyedSegment& segment, bool trusts_footer) const;
  Outcome measure_acks(SurveyedSegment& segment) const;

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
