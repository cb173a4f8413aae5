#pragma once

#include <atomic>
#include <cstdint>
#include <list>
#include <memory>
#include <mutex>

#include "tarrymq/storage/file_system.h"

namespace tarry {

/// A bounded cache of open files. Each stream has one slot in it. When the cache is full, the file
/// that was opened first is closed, as soon as nobody uses it. Any thread may call it.
class OpenFiles {
 public:
  struct Handle {
    std::shared_ptr<File> file;  // null if the slot is empty
    uint32_t part = 0;
    bool writable = false;
  };

  class Slot {
   public:
    /// The cache is shared, because a stream may come back to a shard that outlives the store.
    explicit Slot(std::shared_ptr<OpenFiles> cache) : cache_(std::move(cache)) {}
    ~Slot() { clear(); }
    Slot(const Slot&) = delete;
    Slot& operator=(const Slot&) = delete;

    /// Returns an empty handle unless the slot holds the file of `part`.
    Handle get(uint32_t part);
    void put(Handle handle);
    void clear();

   private:
    friend class OpenFiles;
    const std::shared_ptr<OpenFiles> cache_;
    std::mutex mutex_;
    Handle handle_;  // changed under both mutexes, so either one is enough to read it
    std::list<Slot*>::iterator place_;  // valid while there is a file
    std::atomic<uint32_t> idle_sweeps_{0};
  };

  explicit OpenFiles(size_t limit) : limit_(limit) {}
  /// Closes the files that nobody has used during the last ten calls.
  void sweep();

 private:
  /// Requires the mutex. The caller closes the file after releasing it, because that may block.
  std::shared_ptr<File> take_out(Slot& slot);

  const size_t limit_;
  std::mutex mutex_;
  std::list<Slot*> filled_;  // oldest first
};

}  // namespace tarry
