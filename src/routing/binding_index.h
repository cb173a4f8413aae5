#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string_view>

#include "routing/routed_message.h"
#include "tarrymq/amqp/field_table.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/routing/exchange.h"

namespace tarry {

/// A binding as an index sees it. The destination stays at its address while it has a binding. The
/// key and the arguments are borrowed for one call.
struct BindingView {
  const Destination* to;
  std::string_view key;
  const FieldTable& arguments;
};

/// Finds the destinations of a message for one exchange type. Its exchange's lock guards it.
class BindingIndex {
 public:
  /// Where an index has put a binding. Only that index knows what it points to, and it may be null.
  using Place = void*;

  virtual ~BindingIndex() = default;
  /// Returns 406 for a binding that this type does not allow. It needs no lock.
  virtual std::optional<PeerError> check(std::string_view key, const FieldTable& arguments) const;
  /// Returns the memory that the index may need for a binding beyond what every binding claims.
  virtual uint64_t extra_claim_bytes(const BindingView& binding) const;
  /// Adds a binding that has passed check(). Neither this nor remove() may cost more than O(log n).
  virtual Place add(const BindingView& binding) = 0;
  /// Removes a binding, given what add() took and returned.
  virtual void remove(const BindingView& binding, Place place) = 0;
  /// Appends the destinations. One may appear once for each of its bindings or keys that matches.
  virtual void match(const RoutedMessage& message, RouteMatches& out) const = 0;
};

std::unique_ptr<BindingIndex> make_direct_index();
std::unique_ptr<BindingIndex> make_fanout_index();
std::unique_ptr<BindingIndex> make_topic_index();
std::unique_ptr<BindingIndex> make_headers_index();
std::unique_ptr<BindingIndex> make_consistent_hash_index(HashOn hash_on);
std::unique_ptr<BindingIndex> make_random_index(bool keys_are_empty);
std::unique_ptr<BindingIndex> make_modulus_hash_index();

}  // namespace tarry
