#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <utility>

#include "tarrymq/runtime/ids.h"

namespace tarry {

/// Remembers which convoys (tarrymq/queue/convoy.h) the queues of one shard have refused. An
/// entry is needed only until the sender has heard of the refusal, so the oldest ones make room.
class StoppedConvoys {
 public:
  enum class Cause : uint8_t { queue, disk };
  static constexpr size_t kCountMax = 4096;

  void add(QueueId queue, uint32_t convoy, Cause cause) {
    if (!causes_.try_emplace({queue.value, convoy}, cause).second) return;
    by_age_.emplace_back(queue.value, convoy);
    if (by_age_.size() <= kCountMax) return;
    causes_.erase(by_age_.front());
    by_age_.pop_front();
  }
  std::optional<Cause> find(QueueId queue, uint32_t convoy) const {
    const auto found = causes_.find({queue.value, convoy});
    return found == causes_.end() ? std::nullopt : std::optional(found->second);
  }

 private:
  using Key = std::pair<uint64_t, uint32_t>;
  std::map<Key, Cause> causes_;
  std::deque<Key> by_age_;
};

}  // namespace tarry
