#pragma once

#include <atomic>
#include <cstdint>
#include <string_view>

namespace tarry {

/// A convoy is a series of messages whose sender does not wait for each answer, and keeps what is
/// refused. A queue that refuses one of them refuses the rest too, so none overtakes it. The sender
/// tries again with a new convoy, once it has all answers. Any thread may call this.
inline uint32_t new_convoy() {
  static std::atomic<uint64_t> count{0};
  return static_cast<uint32_t>(count.fetch_add(1, std::memory_order_relaxed) % UINT32_MAX) + 1;
}

/// A server with this capability takes a passive queue.declare with this argument to mean that the
/// channel's later publishes with confirms are a new convoy.
inline constexpr std::string_view kConvoyKey = "tarry-convoy";

}  // namespace tarry
