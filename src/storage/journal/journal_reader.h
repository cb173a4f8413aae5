#pragma once

#include <chrono>
#include <optional>
#include <vector>

#include "storage/journal/journal_index.h"

namespace tarry {

/// Reads the committed changes of a store in their order, from a position on, and waits for more.
/// It leaves out the records with which the journal only tidies itself. Each reader belongs to one
/// thread, and holds nothing back between its calls.
class JournalReader {
 public:
  struct Change {
    JournalPosition position;
    JournalRecord record;
    std::vector<std::byte> payload;
  };

  /// `from` is the index's begin() or end(), or the position() of a reader.
  JournalReader(const JournalIndex& index, JournalPosition from) : index_(index), next_(from) {}

  /// Returns the next change, or nothing if none is committed within `patience`. The errors are
  /// `result_out_of_range` if the record has been retired, StoreError::damaged, and those of the
  /// file system. The position does not pass a record that could not be read.
  Result<std::optional<Change>> next(std::chrono::milliseconds patience);
  /// Returns where the next call continues.
  JournalPosition position() const { return next_; }

 private:
  Result<Change> read_from(JournalFile& file) const;

  const JournalIndex& index_;
  JournalPosition next_;
};

}  // namespace tarry
