#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/runtime/bytes.h"

// Encodes changes of the definitions for followers, and compares the definitions of two nodes.

namespace tarry {

/// Keys are those of the database (FORMAT_ROCKSDB.md).
struct DefinitionChange {
  std::string_view key;
  std::optional<std::string_view> value;  // Without one, the key is erased.
};

void encode_definition_change(std::vector<std::byte>& out, const DefinitionChange& change);
/// Encodes the changes of replicated keys in a RocksDB write batch.
std::vector<std::byte> encode_definition_batch(const std::string& batch);
/// Takes the first change off `bytes`. Returns nothing if they do not begin with a whole one.
std::optional<DefinitionChange> take_definition_change(ByteSpan& bytes);

/// Keys are spread over buckets, so that only the buckets that differ have to be sent.
struct DefinitionDigests {
  static constexpr size_t kBuckets = 256;
  static size_t bucket_of(std::string_view key);
  void add(std::string_view key, std::string_view value);

  std::array<uint64_t, kBuckets> sums{};
};

}  // namespace tarry
