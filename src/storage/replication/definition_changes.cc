#include "storage/replication/definition_changes.h"

#include <rocksdb/write_batch.h>

#include "storage/format/change_codec.h"
#include "storage/rocksdb/definition_reader.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

constexpr size_t kDefinitionChangeHeadBytes = 8;
constexpr uint32_t kErasedValue = UINT32_MAX;

class BatchEncoder final : public rocksdb::WriteBatch::Handler {
 public:
  void Put(const rocksdb::Slice& key, const rocksdb::Slice& value) override {
    add({key.ToStringView(), value.ToStringView()});
  }
  void Delete(const rocksdb::Slice& key) override { add({key.ToStringView(), std::nullopt}); }

  std::vector<std::byte> encoded;

 private:
  void add(const DefinitionChange& change) {
    if (is_replicated_key(change.key)) encode_definition_change(encoded, change);
  }
};

}  // namespace

void encode_definition_change(std::vector<std::byte>& out, const DefinitionChange& change) {
  const ByteSpan key = as_bytes(change.key), value = as_bytes(change.value.value_or(""));
  const size_t at = out.size();
  out.resize(at + kDefinitionChangeHeadBytes);
  store_le(out.data() + at, static_cast<uint32_t>(key.size()));
  store_le(out.data() + at + 4, change.value ? static_cast<uint32_t>(value.size()) : kErasedValue);
  out.insert(out.end(), key.begin(), key.end());
  out.insert(out.end(), value.begin(), value.end());
}

std::vector<std::byte> encode_definition_batch(const std::string& batch) {
  BatchEncoder encoder;
  const rocksdb::Status status = rocksdb::WriteBatch(batch).Iterate(&encoder);
  TARRY_INVARIANT(status.ok());
  return std::move(encoder.encoded);
}

std::optional<DefinitionChange> take_definition_change(ByteSpan& bytes) {
  if (bytes.size() < kDefinitionChangeHeadBytes) return {};
  const size_t key_bytes = load_le<uint32_t>(bytes.data());
  const auto value_bytes = load_le<uint32_t>(bytes.data() + 4);
  const bool erases = value_bytes == kErasedValue;
  const size_t value_at = kDefinitionChangeHeadBytes + key_bytes;
  const size_t end = value_at + (erases ? 0 : value_bytes);
  if (end > bytes.size()) return {};
  DefinitionChange change{as_text(bytes.subspan(kDefinitionChangeHeadBytes, key_bytes)), {}};
  if (!erases) change.value = as_text(bytes.subspan(value_at, value_bytes));
  bytes = bytes.subspan(end);
  return change;
}

size_t DefinitionDigests::bucket_of(std::string_view key) {
  return extend_digest(0, as_bytes(key)) % kBuckets;
}

void DefinitionDigests::add(std::string_view key, std::string_view value) {
  // Both nodes add their keys in the same order. The sizes keep the border between key and value.
  uint64_t& sum = sums[bucket_of(key)];
  const std::array<uint64_t, 2> sizes{key.size(), value.size()};
  sum = extend_digest(sum, std::as_bytes(std::span(sizes)));
  sum = extend_digest(extend_digest(sum, as_bytes(key)), as_bytes(value));
}

}  // namespace tarry
