#pragma once

#include <memory>
#include <string>

#include "storage/segment/replicator.h"

namespace tarry {

/// The next ack log of a segment, in a file that a start removes. It blocks.
class StagedAcks {
 public:
  /// On a leader, `replicator` sends the followers each piece.
  StagedAcks(FileSystem& files, const std::string& data_dir, std::shared_ptr<SegmentFiles> segment,
             Replicator* replicator);
  ~StagedAcks();

  /// Appends events that have their checksums. With `may_wait`, it waits for slow followers.
  [[nodiscard]] FileError append(ByteSpan events, bool may_wait = false);
  /// Makes the bytes durable, and gives the descriptor back.
  [[nodiscard]] FileError sync();
  /// Appends the present log from `offset` on, and takes its name. Only the barrier calls it.
  [[nodiscard]] FileError install(uint64_t offset);

  const std::shared_ptr<SegmentFiles>& segment() const { return segment_; }
  uint64_t end() const { return end_; }
  uint64_t digest() const { return digest_; }

  static constexpr size_t kPieceBytes = size_t{256} << 10;

 private:
  [[nodiscard]] FileError write(ByteSpan bytes, uint64_t offset);

  FileSystem& files_;
  const std::shared_ptr<SegmentFiles> segment_;
  Replicator* const replicator_;
  const std::string directory_, path_;
  std::unique_ptr<File> file_;
  bool exists_ = false;
  uint64_t end_ = kFileHeaderBytes, synced_end_ = 0, digest_ = 0;
};

}  // namespace tarry
