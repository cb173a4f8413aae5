#include "queue/ready/packed_messages.h"

#include <algorithm>

namespace tarry {

void PackedMessages::add(uint64_t key, const Facts& facts) {
  const size_t before = size();
  values_.set(key, facts.counter);
  Sum& sum = sums_[key / SparseMap::kBlockKeys];
  sum.count += size() - before;
  sum.body_bytes += facts.body_bytes;
}

std::optional<PackedMessages::Facts> PackedMessages::find(uint64_t key) const {
  const auto value = values_.find(key);
  if (!value) return std::nullopt;
  const Sum& sum = sums_.at(key / SparseMap::kBlockKeys);
  return Facts{static_cast<uint32_t>(*value), sum.body_bytes / sum.count};
}

uint64_t PackedMessages::take(uint64_t key, uint64_t body_bytes) {
  values_.erase(key);
  Sum& sum = sums_.at(key / SparseMap::kBlockKeys);
  const uint64_t taken = --sum.count == 0 ? sum.body_bytes : std::min(sum.body_bytes, body_bytes);
  sum.body_bytes -= taken;
  if (sum.count == 0) sums_.erase(key / SparseMap::kBlockKeys);
  return taken;
}

}  // namespace tarry
