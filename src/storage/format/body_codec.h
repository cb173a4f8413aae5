#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "tarrymq/runtime/body.h"
#include "tarrymq/storage/file_system.h"

// The names and bytes of body files (FORMAT.md "Body files").

namespace tarry {

inline constexpr uint32_t kBodyBlockBytes = 16u << 10;
inline constexpr uint32_t kBodyReferenceBytes = 12;
inline constexpr const char* kBodiesDirectory = "/bodies";

/// What a record holds instead of its body.
struct BodyReference {
  uint64_t id = 0;  // random, but odd exactly if the file is meant to outlive the process
  uint32_t size = 0;

  static BodyReference load(const std::byte* p) {
    return {load_le<uint64_t>(p), load_le<uint32_t>(p + 8)};
  }
  void store(std::byte* p) const {
    store_le(p, id);
    store_le(p + 8, size);
  }
  bool persistent() const { return (id & 1) != 0; }
  /// Names the file that replaces a transient one when its record is kept.
  BodyReference persistent_copy() const { return {id | 1, size}; }
  /// The path below the data directory, with a leading slash.
  std::string name() const;
  uint64_t file_bytes() const;
};

/// Every BodyFile that a record refers to is one of these.
class ReferencedBody : public BodyFile {
 public:
  explicit ReferencedBody(BodyReference body)
      : BodyFile(body.size, body.persistent()), body_(body) {}
  const BodyReference& reference() const { return body_; }

 private:
  const BodyReference body_;
};

/// Returns the size of the body in a file of this size.
uint32_t body_size_in_file(uint64_t file_bytes);

/// The id in the name of a file in the bodies directory, or nothing for any other name.
std::optional<uint64_t> parse_body_name(const std::string& name);

/// Writes a body that arrives in pieces of any size. After each piece the file is a valid body of
/// written() bytes.
class BodyEncoder {
 public:
  /// `offset` must be the start of a block.
  explicit BodyEncoder(BodyReference body, size_t offset = 0) : body_(body), written_(offset) {}
  /// The encoder must not be used again after an error.
  [[nodiscard]] FileError append(File& file, ByteSpan bytes);
  size_t written() const { return written_; }

 private:
  const BodyReference body_;
  size_t written_ = 0;
  uint32_t checksum_ = 0;  // of the unfinished block
};

/// Reads a range of a body, cut off at its end, and verifies the blocks that hold it. It blocks.
BodyFile::Read read_body(FileSystem& files, const std::string& data_dir, BodyReference body,
                         size_t offset, size_t bytes);
/// Verifies a range in the same way, in constant memory. The result holds no bytes.
BodyFile::Read verify_body(FileSystem& files, const std::string& data_dir, BodyReference body,
                           size_t offset, size_t bytes);

}  // namespace tarry
