#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <vector>

#include "storage/journal/journal_file.h"

namespace tarry {

/// The bytes that the journal held for a range of one stream at some moment. They overrule the
/// stream's files. A slice keeps its journal files from being retired, so it should not live long.
///
/// Take the slice before looking at the stream's files. Bytes that leave the journal in between
/// are then found in at least one of the two.
struct JournalSlice {
  struct Piece {
    uint32_t offset = 0, bytes = 0;  // in the stream
    uint32_t place = 0;              // in the file
    std::shared_ptr<JournalFile> file;
    uint32_t end() const { return offset + bytes; }
  };
  std::vector<Piece> pieces;  // ascending and disjoint
  bool known = false;         // the journal knows the segment
  bool sealed = false;        // the stream ends with its last piece, whatever its file's size is

  bool empty() const { return pieces.empty(); }
  uint64_t end() const { return empty() ? 0 : pieces.back().end(); }
  bool begins_at(uint64_t offset) const { return !empty() && pieces.front().offset == offset; }
  /// Reports whether the pieces leave no gap in the range.
  bool covers(uint64_t offset, uint64_t bytes) const;
  /// Writes the pieces over `out`, which stands for the stream from `offset` on. After an error,
  /// `failed_path` names the file.
  [[nodiscard]] FileError overlay(std::span<std::byte> out, uint64_t offset, Blocking blocking,
                                  std::string* failed_path = nullptr) const;

  struct Run {
    uint32_t offset = 0, bytes = 0;
  };
  /// Joins adjacent pieces into runs. A run grows only while it is shorter than `bytes_max`.
  std::vector<Run> runs(uint32_t bytes_max) const;
};

}  // namespace tarry
