#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "routing/binding_index.h"
#include "tarrymq/routing/exchange.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry {

/// What tells the bindings to one destination apart.
struct BindingIdentity {
  BindingIdentity(std::string_view binding_key, const FieldTable& arguments);
  std::string key;
  std::string canonical_arguments;
  friend auto operator<=>(const BindingIdentity&, const BindingIdentity&) = default;
};

/// Owns the bindings of one exchange, and keeps its index and its memory claim up to date. All
/// containers are search trees, so each binding that a call touches costs O(log n) in the worst
/// case. The exchange's lock guards it.
class BindingStore {
 public:
  /// `index` is null for an exchange that takes no bindings.
  explicit BindingStore(std::unique_ptr<BindingIndex> index) : index_(std::move(index)) {}

  const BindingIndex* index() const { return index_.get(); }
  size_t size() const { return all_.size(); }

  /// Returns false if the binding exists already.
  bool add(const Destination& destination, BindingIdentity identity, const FieldTable& arguments);
  /// Returns false if there is no such binding.
  bool remove(const Destination& destination, const BindingIdentity& identity);
  /// Removes the oldest bindings to `destination`, or to any if that is null.
  std::vector<Binding> remove_some(const Destination* destination, size_t most);

  /// Returns the stored arguments, or null if there is no such binding.
  const FieldTable* find(const Destination& destination, const BindingIdentity& identity) const;
  bool contains(const Destination& destination) const { return bound_.contains(destination); }
  bool contains(const Destination& destination, std::string_view key) const;
  std::vector<Binding> list(const Destination& destination, std::string_view key) const;
  /// Continues a listing of the bindings to `destination`, or to any if that is null. It stops
  /// after `most` bindings, or once they claim `most_bytes`.
  std::vector<Binding> list(const Destination* destination, BindingCursor& cursor, size_t most,
                            uint64_t most_bytes) const;

 private:
  struct Stored {
    FieldTable arguments;
    uint64_t number = 0;
    uint64_t claim_bytes = 0;
    BindingIndex::Place place = nullptr;
  };
  using ByIdentity = std::map<BindingIdentity, Stored>;
  struct Handle {
    const Destination* to;
    ByIdentity::iterator binding;
  };
  using ByNumber = std::map<uint64_t, Handle>;
  struct Bound {
    ByIdentity by_identity;
    ByNumber by_number;
  };
  /// A queue is known by its id alone, and an exchange by its name.
  struct DestinationOrder {
    bool operator()(const Destination& a, const Destination& b) const {
      if (a.queue != b.queue) return a.queue < b.queue;
      return !a.is_queue() && a.name < b.name;
    }
  };
  using ByDestination = std::map<Destination, Bound, DestinationOrder>;

  /// Returns null if `destination` has no bindings.
  const ByNumber* numbered(const Destination* destination) const;
  Binding take(ByDestination::iterator bound, ByIdentity::iterator binding);

  ByDestination bound_;
  ByNumber all_;
  const std::unique_ptr<BindingIndex> index_;  // points to the keys of bound_
  uint64_t next_number_ = 1;
  uint64_t claimed_bytes_ = 0;
  MemoryClaim claim_{process_memory.definitions};
};

}  // namespace tarry
