#pragma once

#include <map>
#include <memory>
#include <string>

#include "storage/replication/replica_segments.h"

namespace tarry {

/// The body files of a follower. A body gets its name only when it is complete and durable. Until
/// then it lies in `spare/`, which every start empties.
class ReplicaBodies {
 public:
  explicit ReplicaBodies(ReplicaDisk& disk) : disk_(disk) {}

  /// Lists the files. Returns "" or an error line.
  std::string load();
  /// The sizes of the complete bodies, by id.
  std::map<uint64_t, uint32_t>& all() { return sizes_; }

  /// Drops the unfinished bodies, and lists the others.
  void begin_comparison(ChangeFrameWriter& holdings);
  Applied write(const Change& change, ByteSpan bytes);
  Applied remove(const Change& change);
  /// Returns up to `bytes` verified bytes of a body, or none.
  std::vector<std::byte> fetch(const Change& change, uint32_t bytes);

 private:
  std::string unfinished_path(uint64_t id) const;
  [[nodiscard]] FileError append(BodyReference body, BodyEncoder& encoder, ByteSpan bytes);
  [[nodiscard]] FileError close_file(uint64_t id);
  [[nodiscard]] FileError finish(BodyReference body);
  void discard(const std::string& path);
  bool syncs() const { return disk_.options().durability == Durability::fsync; }

  ReplicaDisk& disk_;
  std::map<uint64_t, uint32_t> sizes_;
  std::map<uint64_t, BodyEncoder> unfinished_;
  /// A few of the unfinished bodies have their files open. A file is synced before it is closed,
  /// because the kernel may forget the write errors of a closed file.
  std::map<uint64_t, std::unique_ptr<File>> open_;
};

}  // namespace tarry
