#pragma once

#include <memory>
#include <string>
#include <vector>

#include "storage/inventory.h"
#include "storage/journal_index.h"

namespace tarry {

/// What a start found in the journal's directory, apart from the records.
struct LoadedJournal {
  std::vector<std::string> damage;  // one line for each finding
  uint32_t last_damaged_file = 0;   // its sequence number, or 0 if no file is damaged
  std::vector<std::string> spare_paths;
  bool has_reserve = false;
};

struct JournalFailure {
  FileError code;
  std::string text;  // names the file and the cause
};

/// Reads all journal files of a data directory into the empty `index`, and changes none of them.
/// `at_stop` says where the records of each file ended at the last clean stop, and is null if that
/// is not known. It blocks.
Result<LoadedJournal, JournalFailure> load_journal(FileSystem& files,
                                                   const std::shared_ptr<OpenFiles>& open_files,
                                                   const std::string& data_dir,
                                                   const Inventory::Sizes* at_stop,
                                                   JournalIndex& index);

}  // namespace tarry
