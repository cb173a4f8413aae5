#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <utility>
#include <vector>

#include "tarrymq/storage/file_system.h"

namespace tarry {

class Journal;
struct FileHeader;

/// The changes that recovery wants to make to files. Recovery only collects them, so a start that
/// is refused changes nothing. A log works without its repairs: one that fails is logged, and the
/// next start finds the need for it again. Seals that find the disk full are kept for another try.
class Repairs {
 public:
  void unlink(const std::string& path);
  /// As rename_to_damaged().
  void put_aside(const std::string& path);
  /// As copy_to_originals(). The other repairs go on if it fails, so that a full disk can be freed.
  void keep_original(const std::string& data_dir, const std::string& path);
  void truncate(const std::string& path, uint64_t size_bytes);
  void write_header(const std::string& path, const FileHeader& header);
  /// Changes bytes of a file durably.
  void overwrite(const std::string& path, uint64_t offset, std::vector<std::byte> bytes);
  /// Unlinks groups of files in `directory`, each after the removal of the one before is durable.
  void unlink_in_order(const std::string& directory, std::vector<std::vector<std::string>> groups);

  /// Ends an open segment with its footer.
  struct Seal {
    std::string path;
    uint64_t end = 0;  // of its records
    bool cut = false;  // the file does not end there
    std::vector<std::byte> footer;
  };
  void seal(Seal segment) { seals_.push_back(std::move(segment)); }

  /// Appends records to the journal. It runs on the barrier's thread, after the changes to files
  /// and before any new write to the log.
  using JournalStep = std::function<void(Journal&)>;
  void in_journal(JournalStep step) { journal_steps_.push_back(std::move(step)); }
  std::vector<JournalStep> take_journal_steps() { return std::exchange(journal_steps_, {}); }

  bool empty() const { return steps_.empty() && seals_.empty() && journal_steps_.empty(); }
  void take_over(Repairs other);
  /// Makes the changes to files and forgets them. If seals are kept, it returns the reason, and
  /// otherwise
  /// "". It blocks.
  std::string apply(FileSystem& files);

 private:
  struct Step {
    std::string what;  // follows "could not"
    std::function<FileError(FileSystem&)> run;
  };
  std::vector<Step> steps_;
  std::vector<Seal> seals_;
  std::vector<JournalStep> journal_steps_;
};

}  // namespace tarry
