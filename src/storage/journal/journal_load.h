#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "storage/files/file_calls.h"
#include "storage/files/inventory.h"
#include "storage/journal/journal_index.h"
#include "storage/segment/manifest.h"

namespace tarry {

/// How far the last run had synced the files of its logs, according to the journal's marks
/// (JOURNAL.md "Marks"). A start fills it, and after that any thread may read it.
class SyncedEnds {
 public:
  /// Takes each record of the journal in order.
  void apply(const JournalRecord& record);
  /// Returns the offset from which on a power cut may have torn the stream's files. Returns nothing
  /// if all of their bytes have to count as synced.
  std::optional<uint32_t> of(const SegmentKey& segment, bool ack_log) const;

 private:
  struct Place {
    uint32_t segment = 0, offset = 0;
  };
  /// A log writes its records in order, so one place stands for all of its segments. The keys have
  /// the segment number 0.
  std::map<SegmentKey, Place> records_;
  std::map<SegmentKey, uint32_t> acks_;
};

/// What a start found in the journal's directory, apart from the records.
struct LoadedJournal {
  std::vector<std::string> damage;  // one line for each finding
  std::vector<std::string> spare_paths;
  bool has_reserve = false;
  SyncedEnds synced_ends;
};

/// Reads all journal files of a data directory into the empty `index` and `manifest`, and changes
/// none of them. A file that the inventory needs and that is missing is a failure, or with
/// `accept_loss` damage. It blocks.
Result<LoadedJournal, StoreFailure> load_journal(FileSystem& files,
                                                 const std::shared_ptr<OpenFiles>& open_files,
                                                 const std::string& data_dir,
                                                 const Inventory& inventory, bool accept_loss,
                                                 JournalIndex& index, Manifest& manifest);

}  // namespace tarry
