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

  /// Without a copy and a failure, the file is damaged.
  struct Copied {
    std::shared_ptr<StoredBody> copy{};
    std::string failure{};
  };
  /// Writes BodyReference::persistent_copy() of a complete transient file, unless that has been
  /// done for another log. `done` runs on `shard`.
  void copy_to_persistent(Shard& shard, std::function<void(const Copied&)> done);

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
  Copied copy_now();
  void begin_again();

  const bool recovered_;
  const std::shared_ptr<BodyStore> store_;
  std::unique_ptr<Writing> writing_;  // null once the file is complete
  /// It belongs to the body thread. A new object for that id could meet the old one's unlink.
  std::shared_ptr<StoredBody> persistent_copy_;
};

}  // namespace tarry
