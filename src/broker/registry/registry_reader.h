#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <iterator>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "broker/core.h"

namespace tarry {

/// Holds the registry's shared lock for a listing, and releases it between short slices so that no
/// shard waits long for it. A slice may end in any call of this class. References into the registry
/// are invalid after such a call, except for a Vhost that is held by a shared_ptr.
///
/// The lock prefers readers, so overlapping slices could shut a writer out. Readers therefore take
/// turns, and a thread must not have two of them.
class RegistryReader {
 public:
  /// `between_slices` runs without the lock. It is the place for work on what a slice has copied.
  explicit RegistryReader(const Core& core, std::function<void()> between_slices = {});
  ~RegistryReader();
  RegistryReader(const RegistryReader&) = delete;
  RegistryReader& operator=(const RegistryReader&) = delete;

  /// Counts objects that were read, and ends the slice if it is used up.
  void count(size_t objects = 1);

  /// Visits the elements of an ordered map or set. After each slice it calls `find` again, which
  /// returns the container or null. `visit` may use this reader.
  template <class Find, class Visit>
  void each_found(Find find, Visit visit) {
    const auto* items = find();
    if (items == nullptr) return;
    using Key = std::decay_t<decltype(key_of(*items->begin()))>;
    std::conditional_t<std::is_same_v<Key, std::string_view>, std::string, Key> last;
    for (auto it = items->begin(); it != items->end();) {
      const uint64_t slice = slice_;
      last = key_of(*it);
      visit(*it);
      count();
      if (slice == slice_) {
        ++it;
        continue;
      }
      items = find();
      if (items == nullptr) return;
      it = items->upper_bound(last);
    }
  }

  /// Does the same for a container that outlives the call.
  template <class Items, class Visit>
  void each(const Items& items, Visit visit) {
    each_found([&items] { return &items; }, std::move(visit));
  }

  /// Visits the vhosts of a scope in the order of their names. `visit` may use this reader.
  void each_vhost(const Scope& scope, const std::function<void(const Vhost&)>& visit);

  /// Visits the queues that clients can find, in no particular order. This is faster than by name.
  void each_queue(const Vhost& vhost, QueueIndex::Reads reads,
                  const std::function<void(const QueueIndex::Item&)>& visit);
  /// Visits those whose names begin with `prefix`, in the order of their names.
  void each_queue_by_name(const Vhost& vhost, std::string_view prefix,
                          const std::function<void(const QueueEntry&)>& visit);

  /// Visits the bindings of the exchange `source`, or only those to `destination`. It leaves out
  /// the bindings whose destination has been deleted. `source` must not point into the registry.
  void each_binding(const Vhost& vhost, const std::string& source,
                    const std::optional<Destination>& destination,
                    const std::function<void(const Binding&)>& visit);

  /// Adds the figures of a vhost's queues. Its counters include every deleted queue exactly once,
  /// even one that is deleted during the call. The messages of delayed exchanges count as planned,
  /// and it returns their number.
  uint64_t add_totals(const Vhost& vhost, QueueNumbers& totals);

 private:
  template <class Key, class Value>
  static const Key& key_of(const std::pair<const Key, Value>& element) {
    return element.first;
  }
  static const std::string& key_of(const std::string& element) { return element; }

  void begin_slice();
  void end_slice();

  const Core& core_;
  const std::function<void()> between_slices_;
  bool locked_ = false;
  uint64_t slice_ = 0;
  size_t objects_ = 0, next_clock_check_ = 0;  // in this slice
  SteadyTime slice_began_;
};

/// Returns the value that `map` has for `key`, or null.
template <class Map, class Key>
const typename Map::mapped_type* find_in(const Map& map, const Key& key) {
  const auto found = map.find(key);
  return found == map.end() ? nullptr : &found->second;
}

/// Returns what `read` appends to the vector that it gets along with a reader. That vector holds
/// only one slice, because growing a large one would take long under the lock.
template <class T, class Read>
std::vector<T> gather(const Core& core, Read read, size_t expected = 0) {
  std::vector<T> all, slice;
  all.reserve(expected);
  const auto keep = [&] {
    std::move(slice.begin(), slice.end(), std::back_inserter(all));
    slice.clear();
  };
  {
    RegistryReader reader(core, keep);
    read(reader, slice);
  }
  keep();
  return all;
}

}  // namespace tarry
