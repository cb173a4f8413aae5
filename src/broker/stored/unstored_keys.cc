#include "broker/stored/unstored_keys.h"

#include "broker/stored/definition_codec.h"

namespace tarry {
namespace {

/// A binding's arguments are left out, because equivalent tables can have different bytes.
size_t hash_of_definition(std::string_view key) {
  const auto parsed = definition::parse_key(key);
  if (parsed && parsed->kind == definition::Kind::binding) {
    key.remove_suffix(sizeof(uint32_t) + parsed->parts.back().size());
  }
  return std::hash<std::string_view>{}(key);
}

}  // namespace

std::vector<size_t> UnstoredKeys::add(const DefinitionBatch& batch) {
  std::vector<size_t> hashes;
  hashes.reserve(batch.puts.size() + batch.erases.size());
  for (const auto& put : batch.puts) hashes.push_back(hash_of_definition(put.first));
  for (const auto& key : batch.erases) hashes.push_back(hash_of_definition(key));
  const std::lock_guard lock(mutex_);
  for (const size_t hash : hashes) ++changes_by_hash_[hash];
  return hashes;
}

void UnstoredKeys::remove(const std::vector<size_t>& hashes) {
  const std::lock_guard lock(mutex_);
  for (const size_t hash : hashes) {
    if (--changes_by_hash_[hash] == 0) changes_by_hash_.erase(hash);
  }
}

bool UnstoredKeys::may_contain(std::string_view key) const {
  static const size_t kAllKeys = hash_of_definition("");  // The empty key stands for all of them.
  const std::lock_guard lock(mutex_);
  if (changes_by_hash_.empty()) return false;
  return changes_by_hash_.contains(hash_of_definition(key)) || changes_by_hash_.contains(kAllKeys);
}

}  // namespace tarry
