#pragma once

#include <cstddef>
#include <cstdint>
#include <list>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>

#include "broker/core.h"
#include "tarrymq/broker/management/exchanges.h"

namespace tarry {

class RegistryReader;

/// Names a binding among those of its pair, as RabbitMQ does: the percent-encoded routing key, and
/// a hash of the arguments if there are any. With neither, the name is "~".
std::string properties_key_of(std::string_view routing_key, const FieldTable& arguments);

/// Returns the destination with this name, unless it is a queue that does not exist. The caller
/// holds the registry's lock.
std::optional<Destination> destination_in(const Vhost& vhost, const std::string& name,
                                          bool is_queue);

/// Finds a binding by the hash of its arguments. An exchange does not know these hashes, and all
/// bindings of a headers exchange may have the same routing key. The finder therefore indexes the
/// large pairs of exchange and destination that it was last asked about. Any thread may use it.
class BindingFinder {
 public:
  explicit BindingFinder(const Core& core) : core_(core) {}

  /// All of `ends` must have values.
  std::optional<BindingInfo> find(const std::string& vhost, const BindingEnds& ends);

 private:
  struct Pair {
    std::weak_ptr<ExchangeFigures> exchange;  // They tell it from others with the same name.
    Destination destination;
    uint64_t indexed_until = 0;
    /// For the hash of each properties_key, where the slice of the listing begins that has it.
    std::map<size_t, uint64_t> slices{};
  };

  Pair& pair_of(const Exchange& exchange, const Destination& destination);
  static const Exchange* index_new_bindings(RegistryReader& reader, const Vhost& vhost,
                                            const std::string& source, Pair& pair);

  const Core& core_;
  std::mutex mutex_;                // It is taken before the registry's lock.
  std::list<Pair> pairs_, unused_;  // The latest comes first. Unused ones are freed under no lock.
};

}  // namespace tarry
