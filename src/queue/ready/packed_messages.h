#pragma once

#include <cstdint>
#include <optional>
#include <unordered_map>

#include "tarrymq/runtime/sparse_map.h"

namespace tarry {

/// Keeps messages that came back in a few bits each, as the log keeps their other states, so that
/// held groups may have any number of them. Sizes are kept only as sums over neighbours. These stay
/// exact if each caller of take() knows the size. A key is a position_key.
class PackedMessages {
 public:
  struct Facts {
    uint32_t counter = 0;
    uint64_t body_bytes = 0;
  };

  size_t size() const { return values_.size(); }
  std::optional<uint64_t> key_from(uint64_t key) const { return values_.key_from(key); }
  void add(uint64_t key, const Facts& facts);
  /// The size in the result is the average of the neighbours.
  std::optional<Facts> find(uint64_t key) const;
  /// Removes a message that is here. Returns the bytes by which the sum fell.
  uint64_t take(uint64_t key, uint64_t body_bytes);

 private:
  struct Sum {
    uint64_t count = 0, body_bytes = 0;
  };

  SparseMap values_;
  std::unordered_map<uint64_t, Sum> sums_;  // by block of values_
};

}  // namespace tarry
