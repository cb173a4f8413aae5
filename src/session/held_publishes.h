#pragma once

#include <list>
#include <memory>
#include <optional>
#include <string>

#include "tarrymq/runtime/body.h"

namespace tarry {

/// The publishes of a transaction, in order. They are packed into pieces. The newest piece is in
/// memory, and the owner moves earlier ones to files and reads them back for the commit.
class HeldPublishes {
 public:
  struct Publish {
    ByteSpan route, header;
    Body body;
    bool mandatory = false;
  };

  void add(const Publish& publish);
  size_t newest_bytes() const { return newest_.size(); }
  /// Hands over the newest piece, which the caller writes to `file`.
  std::string spill_to(std::shared_ptr<BodyFile> file);

  /// Takes the next publish, which is valid until the next call. If there is none although count()
  /// is not 0, the caller reads next_file() and passes it to load().
  std::optional<Publish> take();
  BodyFile& next_file() const { return *files_.front(); }
  void load(std::string piece);

  uint64_t count() const { return count_; }
  bool uses_disk() const { return !files_.empty() || !bodies_.empty(); }
  uint64_t memory_bytes() const { return newest_.capacity() + loaded_.capacity() + handle_bytes(); }
  /// The part of memory_bytes() that cannot go to the disk.
  uint64_t handle_bytes() const { return (files_.size() + bodies_.size()) * kBytesPerHandle; }

 private:
  static constexpr uint64_t kBytesPerHandle = 160;
  std::string newest_, loaded_;
  size_t taken_bytes_ = 0;  // of loaded_
  std::list<std::shared_ptr<BodyFile>> files_, bodies_;
  std::shared_ptr<BodyFile> taken_body_;
  uint64_t count_ = 0;
};

}  // namespace tarry
