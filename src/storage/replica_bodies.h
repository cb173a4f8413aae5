#pragma once

#include <map>
#include <memory>
#include <string>

#include "storage/replica_segments.h"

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

 private:
  std::string unfinished_path(uint64_t id) const;
  [[nodiscard]] FileError append(BodyReference body, BodyEncoder& encoder, ByteSpan bytes);
  [[nodiscard]] FileError close_file();
  [[nodiscard]] FileError finish(BodyReference body);
  void discard(const std::string& path);
  bool syncs() const { return disk_.options().durability == Durability::fsync; }

  ReplicaDisk& disk_;
  std::map<uint64_t, uint32_t> sizes_;
  std::map<uint64_t, BodyEncoder> unfinished_;
  /// Only the file that was written last is open. It is synced before it is closed, because the
  /// kernel may forget the write errors of a closed file.
  std::unique_ptr<File> file_;
  uint64_t open_id_ = 0;
};

}  // namespace tarry
