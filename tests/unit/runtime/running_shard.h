#pragma once

#include <sys/eventfd.h>

#include <chrono>
#include <functional>
#include <thread>

#include "tarrymq/runtime/descriptor.h"
#include "tarrymq/runtime/shard.h"

namespace tarry::shard_tests {

inline constexpr auto kPatience = std::chrono::seconds(60);

/// A shard on a thread of its own.
class RunningShard {
 public:
  RunningShard(uint16_t id, const Clock& clock) : shard(ShardId(id), clock) {}
  ~RunningShard() { stop(); }
  void start() {
    thread_ = std::thread([this] { shard.run(); });
  }
  void stop() {
    if (!thread_.joinable()) return;
    shard.stop();
    thread_.join();
  }
  Shard shard;

 private:
  std::thread thread_;
};

struct Hook final : TurnHook {
  explicit Hook(std::function<void()> f) : call(std::move(f)) {}
  void on_turn_end() override { call(); }
  std::function<void()> call;
};

/// A descriptor that is readable until it is closed.
inline Descriptor readable() { return Descriptor(::eventfd(1, EFD_CLOEXEC)); }

}  // namespace tarry::shard_tests
