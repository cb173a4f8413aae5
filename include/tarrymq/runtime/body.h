#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "tarrymq/runtime/bytes.h"

namespace tarry {

class Shard;

/// A body that is kept in a file instead of memory (docs/internals/budgets.md). It is written once,
/// from start to end, and any shard may read it afterwards. The file exists as long as somebody
/// holds this object or a stored record refers to it. No call blocks.
class BodyFile : public std::enable_shared_from_this<BodyFile> {
 public:
  struct Read {
    std::string bytes;
    std::string failure;   // names the file and the cause; "" on success
    bool damaged = false;  // another attempt would fail in the same way
  };

  BodyFile(uint32_t size, bool persistent) : size_(size), persistent_(persistent) {}
  virtual ~BodyFile() = default;
  uint32_t size() const { return size_; }
  /// Only such a file outlives the process, so a persistent record must not refer to any other.
  bool persistent() const { return persistent_; }

  /// Appends bytes. `done` runs later on `shard`, with "" or the reason for the failure. After a
  /// failure all further writes fail. The write that reaches size() completes the file.
  virtual void write(Shard& shard, std::string bytes,
                     std::function<void(const std::string&)> done) = 0;
  /// Reads a range of what was written. No write may be under way. `done` runs later on `shard`.
  virtual void read(Shard& shard, size_t offset, size_t bytes, std::function<void(Read)> done) = 0;
  /// Fills a new file of the same size with this one's bytes. `done` is as for write().
  void copy_to(Shard& shard, std::shared_ptr<BodyFile> copy,
               std::function<void(const std::string&)> done, size_t offset = 0);

 private:
  const uint32_t size_;
  const bool persistent_;
};

/// Port: creates body files. Storage implements it, and any thread may call it.
class BodyFiles {
 public:
  struct Purpose {
    bool persistent = false;   // the last write also makes it durable
    bool uncommitted = false;  // it belongs to a transaction, and must leave room for the commit
  };
  virtual ~BodyFiles() = default;
  virtual std::shared_ptr<BodyFile> create(uint32_t size, Purpose purpose) = 0;
  /// True while so many bytes wait for the disk that writers should wait for their own writes.
  virtual bool busy() const = 0;
  virtual bool disk_alarm() const = 0;
};

/// The body of a message: borrowed bytes, or a borrowed BodyFile. It has the size of a span,
/// because every message carries one.
class Body {
 public:
  Body() = default;
  Body(const std::byte* data, size_t size) : pointer_(data), size_(size) {}
  // cppcheck-suppress noExplicitConstructor  // bytes are the usual body
  Body(ByteSpan bytes) : Body(bytes.data(), bytes.size()) {}
  explicit Body(BodyFile& file) : pointer_(&file), size_(file.size() | kInFile) {}

  size_t size() const { return size_ & ~kInFile; }
  bool in_file() const { return (size_ & kInFile) != 0; }
  bool in_transient_file() const { return in_file() && !file().persistent(); }
  /// Requires in_file().
  BodyFile& file() const { return *static_cast<BodyFile*>(const_cast<void*>(pointer_)); }
  /// The bytes in memory. There are none if the body is in a file.
  ByteSpan bytes() const {
    return {static_cast<const std::byte*>(pointer_), in_file() ? 0 : size_};
  }

 private:
  static constexpr uint64_t kInFile = uint64_t{1} << 63;
  const void* pointer_ = nullptr;
  uint64_t size_ = 0;
};

}  // namespace tarry
