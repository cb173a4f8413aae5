#pragma once

#include <bit>
#include <cstdint>
#include <functional>
#include <string_view>
#include <utility>

#include "routing/steady_vector.h"

namespace tarry {

inline size_t hash_of(std::string_view text) { return std::hash<std::string_view>{}(text); }
inline size_t hash_of(const void* pointer) {
  const uint64_t mixed = reinterpret_cast<uintptr_t>(pointer) * 0x9e3779b97f4a7c15ull;
  return mixed ^ (mixed >> 32);
}

/// A hash map in which no insertion or removal is slow. The maps of the standard library and of
/// Boost move all entries at once when they grow, which takes about 100 ms for a million. This one
/// splits or merges a bucket at a time (linear hashing).
///
/// An entry stays at its address until it is erased. A lookup takes any `Probe` that has a
/// `hash_of`, can be compared with a `Key`, and converts to one. Its owner's lock guards it.
template <class Key, class Value>
class SteadyMap {
 public:
  struct Entry {
    Entry* next;
    const size_t hash;
    const Key key;
    Value value;
  };

  SteadyMap() = default;
  SteadyMap(const SteadyMap&) = delete;
  SteadyMap& operator=(const SteadyMap&) = delete;
  ~SteadyMap() {
    buckets_.for_each([](Entry* entry) {
      while (entry != nullptr) delete std::exchange(entry, entry->next);
    });
  }

  size_t size() const { return size_; }

  /// Returns null if there is no such entry.
  template <class Probe>
  Entry* find(const Probe& probe) const {
    return find(probe, hash_of(probe));
  }

  template <class Probe>
  Entry& find_or_add(const Probe& probe) {
    const size_t hash = hash_of(probe);
    if (Entry* found = find(probe, hash)) return *found;
    if (++size_ > buckets_.size()) add_bucket();
    auto* entry = new Entry{nullptr, hash, Key(probe), Value()};
    link(entry);
    return *entry;
  }

  void erase(Entry& entry) {
    Entry** at = &buckets_[bucket_of(entry.hash)];
    while (*at != &entry) at = &(*at)->next;
    *at = entry.next;
    delete &entry;
    --size_;
    while (buckets_.size() > 2 * size_) remove_bucket();
  }

  /// Costs O(size()), however large the map once was.
  template <class Visit>
  void for_each(Visit&& visit) const {
    buckets_.for_each([&](const Entry* entry) {
      for (; entry != nullptr; entry = entry->next) visit(*entry);
    });
  }

 private:
  template <class Probe>
  Entry* find(const Probe& probe, size_t hash) const {
    if (size_ == 0) return nullptr;
    Entry* entry = buckets_[bucket_of(hash)];
    while (entry != nullptr && !(entry->hash == hash && entry->key == probe)) entry = entry->next;
    return entry;
  }

  /// A bucket that does not exist yet is still part of the one that it will split from.
  size_t bucket_of(size_t hash) const {
    const size_t bucket = hash & mask_;
    return bucket < buckets_.size() ? bucket : bucket & (mask_ >> 1);
  }

  void link(Entry* entry) { entry->next = std::exchange(buckets_[bucket_of(entry->hash)], entry); }

  void link_chain(Entry* entry) {
    while (entry != nullptr) link(std::exchange(entry, entry->next));
  }

  void add_bucket() {
    const size_t added = buckets_.size();
    buckets_.push_back(nullptr);
    mask_ = std::bit_ceil(added + 1) - 1;
    link_chain(std::exchange(buckets_[added & (mask_ >> 1)], nullptr));
  }

  void remove_bucket() {
    Entry* chain = buckets_.back();
    buckets_.pop_back();
    mask_ = std::bit_ceil(buckets_.size()) - 1;
    link_chain(chain);
  }

  SteadyVector<Entry*> buckets_;
  size_t mask_ = 0;  // one less than the number of buckets, rounded up to a power of two
  size_t size_ = 0;
};

}  // namespace tarry
