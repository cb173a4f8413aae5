#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

namespace tarry {

/// Says which TTL a queue gives to each of its messages. That is the longest one that it has had
/// since the message arrived (retry-spec 26). UINT64_MAX stands for no TTL. It is a plain value.
struct TtlHistory {
  /// The messages in the segments below this number, in all lanes, keep a longer TTL.
  struct Earlier {
    uint32_t below_segment = 0;
    uint64_t ttl_ms = UINT64_MAX;
    friend bool operator==(const Earlier&, const Earlier&) = default;
  };
  static constexpr size_t kEarlierMax = 16;

  uint64_t ttl_ms = UINT64_MAX;    // of the messages that arrive now
  std::vector<Earlier> earlier{};  // The segments rise, and the TTLs fall.

  uint64_t ttl_ms_in(uint32_t segment) const {
    for (const Earlier& one : earlier) {
      if (segment < one.below_segment) return one.ttl_ms;
    }
    return ttl_ms;
  }
  /// The present TTL has applied from this segment on.
  uint32_t first_segment() const { return earlier.empty() ? 0 : earlier.back().below_segment; }
  /// All present messages are in segments below `next_segment`, and no later one will be.
  void change(uint64_t new_ttl_ms, uint32_t next_segment) {
    if (new_ttl_ms < ttl_ms && next_segment > first_segment()) {
      // If there is no room, the latest messages share the longer TTL of those before them.
      if (earlier.size() < kEarlierMax) earlier.push_back({.ttl_ms = ttl_ms});
      earlier.back().below_segment = next_segment;
    }
    std::erase_if(earlier, [&](const Earlier& one) { return one.ttl_ms <= new_ttl_ms; });
    ttl_ms = new_ttl_ms;
  }
};

}  // namespace tarry
