#pragma once

#include <cstdint>
#include <memory>

#include "routing/steady_map.h"
#include "routing/steady_vector.h"
#include "tarrymq/routing/exchange.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {

inline void append_destination(const Destination& to, RouteMatches& out) {
  if (to.is_queue()) {
    out.queues.push_back(to.queue);
  } else {
    out.exchanges.push_back(to.name);
  }
}

/// Holds a `Slot` for each destination whose bindings add up to a positive weight. The slots lie
/// side by side in no order, and a change costs O(1). A slot is made from its destination and has
/// the members `to` and `weight`. The exchange's lock guards the table.
template <class Slot>
class DestinationTable {
 public:
  void add(const Destination* to, int64_t weight) {
    const size_t place = place_of(to);
    if (place == slots_.size()) append(to);
    slots_[place].weight += weight;
  }

  void remove(const Destination* to, int64_t weight) {
    const size_t place = place_of(to);
    TARRY_INVARIANT(place < slots_.size());
    if ((slots_[place].weight -= weight) > 0) return;
    if (places_) {
      places_->find(slots_.back().to)->value = place;
      places_->erase(*places_->find(to));
    }
    slots_[place] = slots_.back();
    slots_.pop_back();
    if (slots_.size() < kScanUpTo / 2) places_.reset();
  }

  const SteadyVector<Slot>& slots() const { return slots_; }

 private:
  static constexpr size_t kScanUpTo = 16;
  using Places = SteadyMap<const Destination*, size_t>;

  /// Returns the number of slots if the destination has none.
  size_t place_of(const Destination* to) const {
    if (places_) {
      const auto* found = places_->find(to);
      return found ? found->value : slots_.size();
    }
    size_t place = 0;
    while (place < slots_.size() && slots_[place].to != to) ++place;
    return place;
  }

  void append(const Destination* to) {
    slots_.push_back(Slot(to));
    if (slots_.size() > kScanUpTo && !places_) places_ = std::make_unique<Places>();
    if (!places_) return;
    for (size_t i = places_->size(); i < slots_.size(); ++i) {
      places_->find_or_add(slots_[i].to).value = i;
    }
  }

  SteadyVector<Slot> slots_;
  std::unique_ptr<Places> places_;  // null while a scan is faster
};

/// The destinations of the bindings that an index does not tell apart. A destination stays until it
/// has been removed as often as it was added.
class DestinationSet {
 public:
  void add(const Destination* to) { table_.add(to, 1); }
  void remove(const Destination* to) { table_.remove(to, 1); }
  bool empty() const { return table_.slots().empty(); }
  size_t size() const { return table_.slots().size(); }
  const Destination& at(size_t place) const { return *table_.slots()[place].to; }

  void append_to(RouteMatches& out) const {
    table_.slots().for_each([&](const Slot& slot) {
      if (slot.queue != QueueId{}) {
        out.queues.push_back(slot.queue);
      } else {
        out.exchanges.push_back(slot.to->name);
      }
    });
  }

 private:
  struct Slot {
    explicit Slot(const Destination* destination) : to(destination), queue(destination->queue) {}
    const Destination* to;
    QueueId queue;  // This copy saves a large fan-out one cache miss for each queue.
    int64_t weight = 0;
  };
  DestinationTable<Slot> table_;
};

}  // namespace tarry
