#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <vector>

#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {

class Shard;
class Store;

/// Memory for indexes that can be built again from the logs. Pages beyond MemorySizes::
/// scratch_bytes move to a file without a name, which is never synced and ends with the process.
/// Reads and writes of that file block, so callers limit their work by loads(). One shard owns it.
class ScratchPages {
 public:
  static constexpr size_t kPageBytes = 4096;
  using Id = uint32_t;  // 0 is no page.
  /// read() and edit() throw this if the file fails. The owner of the page must start over.
  struct Lost {
    std::string why;
  };

  ScratchPages(Store& store, Shard& shard) : store_(store), shard_(shard) {}

  /// Returns a page of zeros.
  Id add();
  /// The page must have only zeros behind `used_bytes`.
  void remove(Id id, size_t used_bytes = kPageBytes);
  /// The bytes stay valid until trim().
  [[gnu::always_inline]] const std::byte* read(Id id) {
    return open_[id] ? open_[id] : use(id, false);
  }
  [[gnu::always_inline]] std::byte* edit(Id id) { return open_[id] ? open_[id] : use(id, true); }
  /// Returns to the budget. The result is false if the disk does not allow that at present.
  bool trim() { return (!file_ && resident_ <= budget()) || write_out(); }
  bool all_in_memory() const { return !file_; }
  /// Counts the pages that were read from the file.
  uint64_t loads() const { return loads_; }

 private:
  struct Page {
    std::unique_ptr<std::byte[]> data;
    uint32_t checksum = 0;
    bool dirty = false, used = false, listed = false;
    bool in_file = false;  // It has a place there, which may hold older bytes.
  };

  [[gnu::cold]] std::byte* use(Id id, bool edits);
  static size_t budget() { return process_memory.sizes.scratch_bytes / kPageBytes; }
  void make_resident(Id id, std::unique_ptr<std::byte[]> data);
  void load(Id id);
  bool write_out();
  bool write(Id id);
  FileError open_file();
  void close_file();

  Store& store_;
  Shard& shard_;
  std::vector<Page> pages_;  // by id
  /// By id: the bytes of a page that is marked as used and dirty already, or null.
  std::vector<std::byte*> open_;
  std::vector<Id> free_;
  std::vector<std::unique_ptr<std::byte[]>> spare_;  // A small index often empties and fills again.
  std::deque<Id> clock_;  // The pages in memory, and some that were removed.
  size_t resident_ = 0;
  uint64_t loads_ = 0;
  int64_t no_writes_until_ns_ = INT64_MIN;
  std::unique_ptr<File> file_;
};

}  // namespace tarry
