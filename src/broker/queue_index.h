#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>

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

  size_t size() const { return items_.size(); }
  const Item& at(size_t position) const { return items_[position]; }

  /// Returns the queue's position.
  uint32_t add(QueueEntry& entry, const QueueHandle& handle) {
    items_.push_back({&entry, &handle.identity, &handle.figures(), handle.id});
    return static_cast<uint32_t>(items_.size() - 1);
  }

  /// Moves the last queue to `position`, and returns its entry. That is the removed entry if it was
  /// the last.
  QueueEntry& remove(uint32_t position) {
    QueueEntry& moved = *items_.back().entry;
    items_[position] = items_.back();
    items_.pop_back();
    return moved;
  }

  /// Calls `visit` with each Item, in no particular order.
  template <class Visit>
  void walk(Reads reads, Visit visit) const {
    const size_t count = items_.size();
    for (size_t i = 0; i < count; ++i) {
      if (i + 2 * kAhead < count) {
        const Item& far = items_[i + 2 * kAhead];
        if (reads.name) prefetch(far.identity, offsetof(QueueIdentity, deduplication));
        if (reads.figures) prefetch(far.figures, sizeof(QueueFigures));
      }
      // A long name is stored apart, and its address is known only once the identity has arrived.
      if (reads.name && i + kAhead < count)
        __builtin_prefetch(items_[i + kAhead].identity->name.data());
      visit(items_[i]);
    }
  }

 private:
  static constexpr size_t kAhead = 4, kCacheLineBytes = 64;

  // GCC removes a call to a function that only prefetches, unless it is inlined first.
  [[gnu::always_inline]] static void prefetch(const void* object, size_t size) {
    const auto* bytes = static_cast<const char*>(object);
    for (size_t at = 0; at < size; at += kCacheLineBytes) __builtin_prefetch(bytes + at);
    __builtin_prefetch(bytes + size - 1);
  }

  std::deque<Item> items_;
};

}  // namespace tarry
