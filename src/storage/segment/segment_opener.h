#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "storage/files/file_calls.h"
#include "storage/format/segment_index.h"
#include "storage/journal/journal_index.h"
#include "storage/segment/stream_reader.h"

// Finds the files of a segment, judges their headers and lays the journal over them (FORMAT.md
// "Opening a segment"). It changes nothing and logs nothing: the caller acts on the findings.

namespace tarry {

/// One file of a stream. The listing fills in what its name says, and the opening all the rest.
struct PartFile {
  enum class Finding : uint8_t {
    own,         // It belongs here. If it is `damaged`, `header` is what should be written.
    unfinished,  // A crash came before its first sync, and the journal has the first bytes.
    unused,      // It was taken to be written over, and nothing in it was durable yet.
    lost,        // Its header is unreadable, and its content bears out no other.
    misplaced,   // Its header names another file.
    foreign,     // It belongs to another incarnation of the segment.
  };
  std::string path;
  uint32_t index = 0;
  FileHeader header;  // Its incarnation is 0 unless a header was read or rebuilt.
  uint64_t size = 0;
  Finding finding = Finding::lost;
  bool damaged = false;  // The stored header fails its checksum.
  bool blank = false;    // It looks like a file whose first sync never returned.
  bool counts = false;   // The stream uses it.

  bool has_content() const { return size > kFileHeaderBytes; }
  bool is_intact() const { return finding == Finding::own && !damaged; }
};

struct ListedSegment {
  SegmentKey key;
  std::string base;                     // segment_base_name()
  std::vector<PartFile> records, acks;  // ascending
  bool retired = false;                 // It was being removed.
  JournalIndex::Summary journal;        // Its incarnation is 0 if the journal holds nothing of it.
};

/// Sorts the `entries` of a log's directory into segments, and adds those of the journal, which may
/// be null. The number in `log` is ignored.
std::map<uint32_t, ListedSegment> list_segments(const std::string& directory, SegmentKey log,
                                                const std::vector<DirectoryEntry>& entries,
                                                const JournalIndex* journal);

/// A stream with the parts that count and the journal's bytes. It has no parts if nothing counts.
struct OpenedStream : StreamReader {
  using StreamReader::StreamReader;
  std::vector<PartFile> files;  // all that were listed
  uint64_t incarnation = 0;
  uint64_t size = 0;       // of the last part, with what the journal adds to it
  uint64_t file_size = 0;  // without that

  uint64_t end() const { return parts.size() > 1 ? std::max(size, parts.back().start) : size; }
  /// Makes the stream begin with a part that has no file, if its first bytes have none.
  void stand_in_for_first_part();
  /// Returns what the trailer says if a whole one ends the records. The reader keeps any error.
  std::optional<SegmentSummary> read_trailer();
};

struct OpenedSegment {
  OpenedStream records, acks;
};

enum class OpenFor : uint8_t {
  reading,
  writing,  // The files are opened for writing, so that wrong permissions are noticed.
  showing,  // Every file counts of which anything might be read, whatever the finding.
};

/// A call has failed, or a header is that of a later release.
struct OpenFailure : StoreFailure {
  std::string path = {};
  std::optional<uint32_t> version = {};  // The file at `path` has this unknown format version.
};

/// It blocks, and has at most one file open. `journal` is the one that the segment was listed with.
Result<OpenedSegment, OpenFailure> open_segment(FileSystem& files, const JournalIndex* journal,
                                                const ListedSegment& listed, OpenFor purpose);

/// Judges a listed part by its size and its first bytes alone. It corrects one wrong byte.
Result<void, OpenFailure> judge_header(PartFile& part, ByteSpan first_bytes);

}  // namespace tarry
