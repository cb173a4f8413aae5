#pragma once

#include <memory>
#include <string>
#include <vector>

#include "storage/files/file_calls.h"
#include "storage/files/inventory.h"
#include "storage/journal/journal_index.h"
#include "storage/journal/synced_ends.h"
#include "storage/segment/manifest.h"

namespace tarry {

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
