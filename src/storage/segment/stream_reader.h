#pragma once

#include <memory>
#include <span>
#include <string>
#include <vector>

#include "storage/files/file_calls.h"
#include "storage/segment/log_stream.h"

namespace tarry {

/// Reads a stream from the journal and from the files of its parts, with one of those open at a
/// time. It blocks.
///
/// Bytes past the end of a file read as zeros and so fail their checksum: a short file is damage. A
/// failed open or read is not. The reader remembers it, and fails every later call.
class StreamReader {
 public:
  StreamReader(FileSystem& files, std::string base, bool ack_log)
      : files_(files), base_(std::move(base)), ack_log_(ack_log) {}

  /// Fills `out`, taking each byte from the part that rules at its offset. False after an error.
  [[nodiscard]] bool read(std::span<std::byte> out, uint64_t offset);
  /// Reads a small piece through a buffer, which grows while offsets ascend. False after an error,
  /// and if the piece does not end by `end`.
  [[nodiscard]] bool read_buffered(std::span<std::byte> out, uint64_t offset, uint64_t end);
  /// Reads the journal's last piece ahead if it is short. It mostly holds the whole footer, or all
  /// records of a small segment, which are then read without further calls.
  void keep_last_piece();
  /// The file that rules at `offset`; by default the last one.
  std::string path(uint64_t offset = UINT64_MAX) const;

  const FileError& error() const { return error_; }
  /// Names the file and the cause of the error; "" if there was none.
  std::string failure() const { return error_ ? read_failure_text(failed_path_, error_) : ""; }

  std::vector<LogStream::Part> parts;
  JournalSlice journal;

 private:
  [[nodiscard]] FileError read_part(uint32_t index, std::span<std::byte> out, uint64_t offset);

  FileSystem& files_;
  const std::string base_;
  const bool ack_log_;
  std::string open_path_, failed_path_;
  std::unique_ptr<File> file_;
  FileError error_;
  std::vector<std::byte> buffer_, last_piece_;
  uint64_t buffer_start_ = 0;
};

}  // namespace tarry
