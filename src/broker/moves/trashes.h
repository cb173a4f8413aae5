#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <utility>
#include <vector>

#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/queue/trash.h"
#include "tarrymq/runtime/fair_share.h"

namespace tarry {

struct Core;

/// Holds the trashes of all queues, and keeps them within their common bounds (retry-spec 50). Any
/// thread may use it, also under the registry's lock.
class Trashes final : public TrashKeeper {
 public:
  using Handle = std::shared_ptr<QueueHandle>;

  explicit Trashes(Core& core);

  /// Returns null if the queue has no trash.
  Handle find(QueueId owner) const;
  /// Returns the trash of a queue, and makes it if need be. The caller holds the registry's lock
  /// and has found `owner` under it, so that no trash outlives its queue.
  Handle open(const Handle& owner);
  /// Brings back a stored trash at the start, on the owner's shard.
  void recover(const Handle& owner, std::vector<std::pair<Origin, QueueId>>& origins);
  /// Forgets the trash of a deleted queue. The caller ends it, unless the result is null.
  Handle take(QueueId owner);
  /// A message that is larger than all the room would push out the others and then itself.
  bool could_keep(uint64_t bytes) const { return bytes < room_; }

  const char* why_closed() override;
  TrashBounds bounds_of(QueueId trash) override;
  void report(QueueId trash, const TrashReport& report) override;

 private:
  struct Entry {
    Handle owner, trash;
    TrashReport content{};
    uint64_t share = UINT64_MAX;  // It gives way to others of its vhost only above this size.

    const std::string& vhost() const { return owner->identity.vhost; }
  };

  void sweep();
  void divide_room();
  uint64_t measure_room();

  Core& core_;
  const TrashBounds bounds_;
  std::atomic<uint64_t> room_;  // It is less than the bound while the disk is nearly full.
  std::atomic<bool> format_allows_{false};

  mutable std::mutex mutex_;           // guards the rest
  std::map<uint64_t, Entry> entries_;  // by the id of the owner
  Holdings used_;                      // in bytes
  uint64_t share_;  // A vhost gives up messages for the sake of others only above this size.
  std::array<uint64_t, 3> used_lately_{};  // at the last sweeps, the latest first
  bool sweeping_ = false;
};

}  // namespace tarry
