#pragma once

#include <memory>
#include <string>
#include <vector>

#include "storage/journal/journal_index.h"
#include "storage/journal/journal_load.h"

namespace tarry {

/// The journal of a data directory as a start would read it, for tools. It changes no file and
/// takes no lock, so a broker may be writing the journal meanwhile. It blocks.
class JournalSnapshot {
 public:
  JournalSnapshot(FileSystem& files, std::string data_dir);

  /// The index is empty after an error. A reference is valid until the next refresh().
  const JournalIndex& index() const { return *index_; }
  /// Has one line for each finding.
  const std::vector<std::string>& damage() const { return damage_; }
  /// Says why the journal could not be read, or is "".
  const std::string& error() const { return error_; }

  /// Reads the journal again if a broker has changed it. Returns false if the index stays as it is.
  bool refresh();

 private:
  /// Replaces the index only if it succeeds.
  Result<LoadedJournal, StoreFailure> load();
  bool outdated() const;

  FileSystem& files_;
  const std::string data_dir_;
  const std::shared_ptr<OpenFiles> open_files_;
  std::unique_ptr<JournalIndex> index_;
  std::vector<std::string> damage_;
  std::string error_;
};

/// Removes the findings that an earlier look did not have. Damage stays where it is, whereas the
/// bytes that a running broker is writing are somewhere else at each look.
void keep_repeated(std::vector<std::string>& findings, const std::vector<std::string>& earlier);

}  // namespace tarry
