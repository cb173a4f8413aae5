#pragma once

#include <list>
#include <memory>
#include <optional>
#include <string>

#include "tarrymq/runtime/body.h"

namespace tarry {

/// The publishes of a transaction, packed into one stream of bytes. Its end is in memory. The owner
/// moves the rest to files and reads it back for the commit.
class HeldPublishes {
 public:
  struct Publish {
    ByteSpan route, header;
    Body body;
    bool mandatory = false;
  };

  void add(const Publish& publish);
  size_t newest_bytes() const { return newest_.size(); }
  /// Moves the newest bytes to files, by calling `write` once or twice.
  void spill(BodyFiles& disk, const std::function<void(BodyFile&, std::string)>& write);

  /// Takes the next publish, which is valid until the next call. If there is none although count()
  /// is not 0, the caller calls read_more() and passes the bytes to load().
  std::optional<Publish> take();
  void read_more(Shard& shard, std::function<void(BodyFile::Read)> done) const;
  void load(const std::string& bytes);

  uint64_t count() const { return count_; }
  bool uses_disk() const { return !files_.empty() || !bodies_.empty(); }
  uint64_t memory_bytes() const { return newest_.capacity() + loaded_.capacity() + handle_bytes(); }
  /// The part of memory_bytes() that cannot go to the disk.
  uint64_t handle_bytes() const { return (files_.size() + bodies_.size()) * kBytesPerHandle; }

 private:
  static constexpr uint64_t kBytesPerHandle = 160;
  struct Spilled {
    std::shared_ptr<BodyFile> file;
    size_t written = 0, read = 0;
  };
  bool next_is_loaded() const;

  std::string newest_, loaded_;
  size_t taken_bytes_ = 0;  // of loaded_
  std::list<Spilled> files_;
  std::list<std::shared_ptr<BodyFile>> bodies_;
  std::shared_ptr<BodyFile> taken_body_;
  uint64_t count_ = 0, spilled_bytes_ = 0;
};

}  // namespace tarry
