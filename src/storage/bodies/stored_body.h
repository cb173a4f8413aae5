#pragma once

#include <atomic>
#include <memory>
#include <string>

#include "storage/format/body_codec.h"

namespace tarry {

class BodyStore;

/// A body file in the data directory. There is one object for each file (BodyStore).
class StoredBody final : public ReferencedBody {
 public:
  /// A log hands out only a sound body, because a delivery cannot be taken back once it has begun.
  /// A body is unchecked after a start and after a failed read.
  enum class Health : uint8_t { unchecked, sound, missing_at_start };

  /// Takes a file that an earlier process wrote.
  StoredBody(std::shared_ptr<BodyStore> store, BodyReference reference);
  /// Begins a new file. Its writes fail if they would leave fewer than `free_bytes_min` free.
  StoredBody(std::shared_ptr<BodyStore> store, BodyReference reference, uint64_t free_bytes_min);
  ~StoredBody() override;

  void write(Shard& shard, std::string bytes,
             std::function<void(const std::string&)> done) override;
  void read(Shard& shard, size_t offset, size_t bytes, std::function<void(Read)> done) override;

  /// Does the work of write() on the calling thread, and returns "" or the failure.
  std::string write_now(ByteSpan bytes);
  /// Verifies a range on the calling thread.
  Read verify(size_t offset, size_t bytes) const;

  std::shared_ptr<StoredBody> shared() {
    return std::static_pointer_cast<StoredBody>(shared_from_this());
  }
  bool recovered() const { return recovered_; }

  std::atomic<Health> health = Health::unchecked;

 private:
  class Writing;
  const bool recovered_;
  const std::shared_ptr<BodyStore> store_;
  std::unique_ptr<Writing> writing_;  // null once the file is complete
};

}  // namespace tarry
