#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <mutex>
#include <unordered_set>
#include <vector>

#include "tarrymq/queue/queue_handle.h"

namespace tarry {

struct QueueEntry;

/// The queues of a vhost in an array, for walks over all of them. The registry's lock guards it.
///
/// A walk over the map by name follows four pointers for each queue, and with many queues each of
/// them misses the cache. Here the addresses are known in advance, so the walk can prefetch.
class QueueIndex {
 public:
  struct Item {
    QueueEntry* entry;
    const QueueIdentity* identity;
    const QueueFigures* figures;
    QueueId id;
  };
  /// What a visitor reads of each queue, and so what is worth prefetching.
  struct Reads {
    bool name = false, figures = false;
  };

  /// Visits the queues that exist when it is made, in no particular order. The registry's lock must
  /// be held for each call but the destructor, and may be released between calls. Each queue is
  /// either returned once or, if it is removed first, counted in missed().
  class Walk {
   public:
    Walk(const QueueIndex& index, Reads reads);
    ~Walk();
    Walk(const Walk&) = delete;
    Walk& operator=(const Walk&) = delete;

    /// Returns null at the end. The item is valid until the lock is released.
    const Item* next();
    /// Returns the counters of the queues that were removed before their turn.
    const QueueNumbers& missed() const { return missed_; }

   private:
    friend class QueueIndex;
    void before_removal(size_t position);

    const QueueIndex& index_;
    const Reads reads_;
    size_t left_;  // The walk goes downwards, and the positions below this are still to come.
    std::unordered_set<QueueId> skipped_;  // They were moved below `left_`, but are not owed.
    QueueNumbers missed_;
  };

  size_t size() const { return items_.size(); }
  const Item& at(size_t position) const { return items_[position]; }

  /// Returns the queue's position.
  uint32_t add(QueueEntry& entry, const QueueHandle& handle) {
    items_.push_back({&entry, &handle.identity, &handle.figures(), handle.id});
    return static_cast<uint32_t>(items_.size() - 1);
  }

  /// Moves the last queue to `position`, and returns its entry. That is the removed entry if it was
  /// the last.
  QueueEntry& remove(uint32_t position);

 private:
  static constexpr size_t kAhead = 4, kCacheLineBytes = 64;

  // GCC removes a call to a function that only prefetches, unless it is inlined first.
  [[gnu::always_inline]] static void prefetch(const void* object, size_t size) {
    const auto* bytes = static_cast<const char*>(object);
    for (size_t at = 0; at < size; at += kCacheLineBytes) __builtin_prefetch(bytes + at);
    __builtin_prefetch(bytes + size - 1);
  }

  std::deque<Item> items_;
  mutable std::mutex walks_mutex_;  // Walks begin under a shared lock, and may end under none.
  mutable std::vector<Walk*> walks_;
};

}  // namespace tarry
