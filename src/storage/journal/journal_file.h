#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <span>
#include <string>

#include "storage/files/open_files.h"
#include "storage/format/journal_codec.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {

/// Says whether a read may wait for the disk. One that may not fails with
/// `resource_unavailable_try_again` instead.
enum class Blocking : uint8_t { no, yes };

/// One file of the journal. A reader holds a shared pointer to it, and the file is not retired
/// while any reader does. Any thread may read.
class JournalFile {
 public:
  JournalFile(FileSystem& files, std::shared_ptr<OpenFiles> open_files,
              const std::string& directory, JournalFileName name)
      : files_(files),
        cached_(std::move(open_files)),
        name_(name),
        path_(directory + "/" + name.text()) {}

  /// Fills `out`. Bytes past the end of the file read as zeros, and so fail their checksum later.
  [[nodiscard]] FileError read(std::span<std::byte> out, uint64_t offset, Blocking blocking);
  /// Lets readers share the writer's descriptor.
  void keep_open(std::shared_ptr<File> file) { cached_.put({std::move(file), 0, true}); }

  const JournalFileName& name() const { return name_; }
  const std::string& path() const { return path_; }

  std::atomic<uint32_t> end{0};  // of its committed records
  // Only a start and the barrier's thread use these.
  uint64_t size_bytes = 0;
  bool damaged = false;
  bool torn = false;  // intact records follow `end`, but a power cut has left a hole before them

 private:
  FileSystem& files_;
  OpenFiles::Slot cached_;
  const JournalFileName name_;
  const std::string path_;
};

}  // namespace tarry
