#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "storage/format/ack_events.h"
#include "storage/format/record_codec.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {

class JournalIndex;
class JournalSnapshot;

/// A record as the files and the journal show it.
struct InspectedRecord {
  enum class State : uint8_t { fresh, parked, dying, gone };
  uint32_t ordinal = 0, offset = 0;
  State state = State::fresh;
  RecordHead head{};
  uint32_t counter = 0;    // the latest
  bool delivered = false;  // below the delivered mark
  bool kept = false;       // It counts as persistent, whatever its head says.
  bool has_origin = false;
  Origin origin;
  uint64_t due_ms = 0;           // parked
  std::string error;             // the last text, ""
  std::vector<std::byte> bytes;  // the whole record

  /// Requires head.has_body_file().
  BodyReference body_file() const {
    return kept ? lasting_body_reference(bytes.data(), head) : body_reference(bytes.data(), head);
  }
};

/// One segment with its ack log.
struct InspectedSegment {
  uint32_t number = 0;
  uint64_t incarnation = 0;
  bool sealed = false;
  bool has_files = false;
  bool has_kept = false;      // It has a note that keeps transient records.
  uint64_t file_bytes = 0, ack_bytes = 0, ack_events = 0;
  uint64_t journal_bytes = 0, journal_ack_bytes = 0;  // the journal's share of those bytes
  uint32_t ordinals = 0, skipped = 0;
  std::vector<InspectedRecord> records;  // those whose bytes are whole
  std::vector<std::string> damage;       // a line each: which file, where, what
  /// Set if a file could not be read or is of another version. The other fields are incomplete
  /// then.
  std::string error;
};

/// Names a log in the journal.
struct LogInJournal {
  JournalSnapshot* snapshot = nullptr;  // null if only the files count
  uint64_t queue_id = 0;
  uint8_t lane = 0;
};

struct ListedQueue {
  std::set<std::string> lanes;
  std::string error;  // It is set if the queue's directory cannot be read.
};
using LogNames = std::map<std::string, ListedQueue>;
/// Lists the logs that have a directory or are in the journal, by the names of their directories.
Result<LogNames, std::string> list_logs(FileSystem& files, const std::string& data_dir,
                                        const JournalIndex& journal);

enum class Inspect : uint8_t { everything, events };

/// Reads the segments of a log as a start would, by ascending number, and changes nothing. It
/// blocks and holds them in memory. The directory need not exist. If it cannot be read, the result
/// is one segment with an error. The call may refresh the snapshot.
std::vector<InspectedSegment> inspect_log(FileSystem& files, const std::string& directory,
                                          const LogInJournal& journal = {},
                                          Inspect depth = Inspect::everything);

}  // namespace tarry
