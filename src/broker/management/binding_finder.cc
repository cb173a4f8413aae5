#include "broker/management/binding_finder.h"

#include <absl/strings/ascii.h>
#include <fmt/core.h>
#include <openssl/evp.h>

#include <algorithm>
#include <functional>
#include <vector>

#include "broker/registry/meant_names.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

constexpr size_t kBindingsPerIndexedSlice = 16, kIndexedPairsMax = 4;

/// Encodes a routing key for a path as RabbitMQ does. A space becomes "+", and "~" is encoded
/// because it separates the key from the hash of the arguments.
std::string encoded_routing_key(std::string_view key) {
  const bool dots = key == "." || key == "..";  // HTTP clients would remove them from a path
  std::string out;
  out.reserve(key.size());
  for (const char c : key) {
    const auto byte = static_cast<unsigned char>(c);
    const bool plain = absl::ascii_isalnum(byte) || c == '-' || c == '_' || (c == '.' && !dots);
    if (plain || c == ' ')
      out.push_back(plain ? c : '+');
    else
      out += fmt::format("%{:02X}", byte);
  }
  return out;
}

}  // namespace

std::string properties_key_of(std::string_view routing_key, const FieldTable& arguments) {
  if (arguments.empty()) return routing_key.empty() ? "~" : encoded_routing_key(routing_key);
  std::string encoded = arguments.encode();
  unsigned char sum[EVP_MAX_MD_SIZE];
  unsigned size = 0;
  EVP_Digest(encoded.data(), encoded.size(), sum, &size, EVP_sha256(), nullptr);
  return encoded_routing_key(routing_key) + "~" +
         base64url_encode({reinterpret_cast<const char*>(sum), 15});
}

std::optional<Destination> destination_in(const Vhost& vhost, const std::string& name,
                                          bool is_queue) {
  if (!is_queue) return Destination::to_exchange(name);
  const auto queue = vhost.find_queue(name);
  if (!queue) return std::nullopt;
  return Destination::to_queue(queue->handle->id, name);
}

BindingFinder::Pair& BindingFinder::pair_of(const Exchange& exchange,
                                            const Destination& destination) {
  const auto known = std::ranges::find_if(pairs_, [&](const Pair& pair) {
    return pair.exchange.lock() == exchange.figures() && pair.destination == destination;
  });
  if (known != pairs_.end()) {
    // The index keeps bindings that were removed, so it starts anew when most of it is stale.
    const bool stale = known->slices.size() > 2 * exchange.binding_count();
    std::list<Pair>& to = stale ? unused_ : pairs_;
    to.splice(to.begin(), pairs_, known);
    if (!stale) return pairs_.front();
  }
  if (pairs_.size() == kIndexedPairsMax)
    unused_.splice(unused_.begin(), pairs_, std::prev(pairs_.end()));
  return pairs_.emplace_front(Pair{exchange.figures(), destination});
}

/// Returns the exchange, or null if it was deleted meanwhile.
const Exchange* BindingFinder::index_new_bindings(RegistryReader& reader, const Vhost& vhost,
                                                  const std::string& source, Pair& pair) {
  BindingCursor cursor{.next = pair.indexed_until};
  while (true) {
    const Exchange* exchange = vhost.find_exchange(source);
    if (exchange == nullptr || exchange->figures() != pair.exchange.lock()) return nullptr;
    if (cursor.done) {
      pair.indexed_until = std::max(pair.indexed_until, cursor.end);
      return exchange;
    }
    const uint64_t begin = cursor.next;
    for (const Binding& binding :
         exchange->bindings_to(pair.destination, cursor, kBindingsPerIndexedSlice)) {
      const std::string key = properties_key_of(binding.key, binding.arguments);
      pair.slices[std::hash<std::string>()(key)] = begin;
    }
    reader.count(kBindingsPerIndexedSlice);
  }
}

std::optional<BindingInfo> BindingFinder::find(const std::string& vhost_name,
                                               const BindingEnds& ends) {
  const std::string source = without_line_ends(ends.source.value());
  const std::string wanted =
      encoded_routing_key(ends.routing_key.value()) + "~" + ends.arguments_hash.value();
  const std::lock_guard lock(mutex_);
  unused_.clear();
  pairs_.remove_if([](const Pair& pair) { return pair.exchange.expired(); });
  RegistryReader reader(core_);
  const auto vhost = core_.registry.find_vhost(vhost_name);
  const Exchange* exchange = vhost ? vhost->find_exchange(source) : nullptr;
  if (exchange == nullptr) return std::nullopt;
  const std::string name = ends.destination_is_queue ? meant_queue(*vhost, ends.destination.value())
                                                     : without_line_ends(ends.destination.value());
  const auto to = destination_in(*vhost, name, ends.destination_is_queue);
  if (!to) return std::nullopt;
  BindingCursor cursor;
  std::vector<Binding> slice = exchange->bindings_to(*to, cursor, kBindingsPerIndexedSlice);
  if (!cursor.done) {
    Pair& pair = pair_of(*exchange, *to);
    exchange = index_new_bindings(reader, *vhost, source, pair);
    const uint64_t* begin = find_in(pair.slices, std::hash<std::string>()(wanted));
    if (exchange == nullptr || begin == nullptr) return std::nullopt;
    cursor = {.next = *begin};
    slice = exchange->bindings_to(*to, cursor, kBindingsPerIndexedSlice);
  }
  for (Binding& binding : slice) {
    if (properties_key_of(binding.key, binding.arguments) != wanted) continue;
    return BindingInfo{vhost_name,     source,
                       name,           std::move(binding.key),
                       to->is_queue(), std::move(binding.arguments),
                       wanted};
  }
  return std::nullopt;
}

}  // namespace tarry
