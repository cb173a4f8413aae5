#include <array>
#include <boost/multi_index/identity.hpp>
#include <boost/multi_index/ranked_index.hpp>
#include <boost/multi_index_container.hpp>
#include <cmath>
#include <limits>
#include <random>
#include <string>

#include "routing/binding_index.h"
#include "routing/destination_set.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {

namespace {

constexpr int64_t kWeightMax = 1'000'000'000;
constexpr uint64_t kFnvBasis = 0xcbf29ce484222325ull, kFnvPrime = 0x100000001b3ull;

uint64_t fnv_step(uint64_t state, char c) {
  return (state ^ static_cast<unsigned char>(c)) * kFnvPrime;
}

uint64_t spread_bits(uint64_t h) {
  h = (h ^ (h >> 30)) * 0xbf58476d1ce4e5b9ull;
  h = (h ^ (h >> 27)) * 0x94d049bb133111ebull;
  return h ^ (h >> 31);
}

/// FNV-1a with a finalizer. It must never change, or an upgrade would move keys to other queues.
uint64_t stable_hash(std::string_view text, uint64_t seed) {
  uint64_t state = kFnvBasis ^ seed;
  for (const char c : text) state = fnv_step(state, c);
  return spread_bits(state);
}

/// Computes stable_hash of one text for many seeds, each in constant time.
///
/// A step of FNV-1a XORs only into the state's lowest byte, so the rest of the first state is just
/// multiplied by the prime in each step. The last state is that product plus the result for the
/// lowest byte alone, which has 256 possible values.
class SeededHashes {
 public:
  static constexpr size_t kLowBytes = 256;

  explicit SeededHashes(std::string_view text) {
    for (size_t low = 0; low < kLowBytes; ++low) of_low_byte_[low] = low;
    for (const char c : text) {
      for (uint64_t& state : of_low_byte_) state = fnv_step(state, c);
      factor_ *= kFnvPrime;
    }
  }
  uint64_t operator()(uint64_t seed) const {
    const uint64_t first = kFnvBasis ^ seed, low = first % kLowBytes;
    return spread_bits((first - low) * factor_ + of_low_byte_[low]);
  }

 private:
  std::array<uint64_t, kLowBytes> of_low_byte_;
  uint64_t factor_ = 1;
};

/// Returns 0 if the key is not a weight.
int64_t weight_of(std::string_view key) {
  const int64_t weight = whole_number<int64_t>(key).value_or(0);
  return weight > 0 && weight <= kWeightMax ? weight : 0;
}

/// Returns what an exchange hashes of a message if that is not the routing key.
std::string hashed_text(const HashOn& on, ByteSpan headers, const PropertiesView* properties) {
  if (on.what == HashOn::What::header) {
    const auto field = find_field(headers, on.name);
    if (!field) return {};
    return field->type == 'S' ? std::string(as_text(field->value)) : field_value(*field).to_text();
  }
  if (!properties) return {};
  if (on.name == "correlation_id") return std::string(properties->correlation_id.value_or(""));
  if (on.name == "message_id") return std::string(properties->message_id.value_or(""));
  return properties->timestamp ? std::to_string(*properties->timestamp) : std::string();
}

/// Each destination draws a lot from the text and its own name, and the best lot by weight wins
/// (weighted rendezvous hashing). A destination gets its share by weight, and one that comes or
/// goes moves only what it wins or had. The weights of its bindings add up. A match must draw every
/// lot, so it is made to spend only a few multiplications on each.
class ConsistentHashIndex : public BindingIndex {
 public:
  explicit ConsistentHashIndex(HashOn hash_on) : hash_on_(std::move(hash_on)) {}

  std::optional<PeerError> check(std::string_view key, const FieldTable&) const override {
    if (weight_of(key) > 0) return std::nullopt;
    return PeerError::precondition_failed(
        "invalid binding key '" + std::string(key) +
        "' for an x-consistent-hash exchange: expected a weight, an integer from 1 to " +
        std::to_string(kWeightMax));
  }

  Place add(const BindingView& binding) override {
    shares_.add(binding.to, weight_of(binding.key));
    return nullptr;
  }

  void remove(const BindingView& binding, Place) override {
    shares_.remove(binding.to, weight_of(binding.key));
  }

  void match(const RoutedMessage& message, RouteMatches& out) const override {
    if (hash_on_.what != HashOn::What::routing_key) {
      return match_text(hashed_text(hash_on_, message.header_table(), message.properties()), out);
    }
    for (const std::string_view key : message.keys()) match_text(key, out);
  }

 private:
  struct Share {
    explicit Share(const Destination* destination)
        : to(destination), seed(stable_hash(to->name, to->is_queue() ? 1 : 2)) {}
    const Destination* to;
    uint64_t seed;
    int64_t weight = 0;
  };

  void match_text(std::string_view text, RouteMatches& out) const {
    const Destination* to = shares_.slots().size() > SeededHashes::kLowBytes
                                ? winner(SeededHashes(text))
                                : winner([&](uint64_t seed) { return stable_hash(text, seed); });
    if (to != nullptr) append_destination(*to, out);
  }

  template <class Hash>
  const Destination* winner(const Hash& hash_with_seed) const {
    const Destination* leader = nullptr;
    double best = std::numeric_limits<double>::infinity();
    double hopeless = best;  // a little above `best`, to allow for rounding
    shares_.slots().for_each([&](const Share& share) {
      const auto drawn = static_cast<int64_t>(hash_with_seed(share.seed) >> 11);  // 53 bits
      const double uniform = (static_cast<double>(drawn) + 0.5) * 0x1p-53;
      const auto weight = static_cast<double>(share.weight);
      // -log(u) is at least 1 - u, so most lots lose without a logarithm.
      if (1 - uniform > hopeless * weight) return;
      const double lot = -std::log(uniform) / weight;
      if (leader != nullptr && (lot > best || (lot == best && share.to->name > leader->name)))
        return;
      leader = share.to;
      best = lot;
      hopeless = lot * (1 + 1e-9);
    });
    return leader;
  }

  const HashOn hash_on_;
  DestinationTable<Share> shares_;
};

/// Numbers the destinations in the order of their names, so that a restart changes nothing.
class ModulusHashIndex : public BindingIndex {
 public:
  Place add(const BindingView& binding) override {
    ++members_.insert(Member{binding.to}).first->bindings;
    return nullptr;
  }

  void remove(const BindingView& binding, Place) override {
    const auto member = members_.find(Member{binding.to});
    TARRY_INVARIANT(member != members_.end());
    if (--member->bindings == 0) members_.erase(member);
  }

  void match(const RoutedMessage& message, RouteMatches& out) const override {
    if (members_.empty()) return;
    for (const std::string_view key : message.keys()) {
      append_destination(*members_.nth(stable_hash(key, 0) % members_.size())->to, out);
    }
  }

 private:
  struct Member {
    const Destination* to;
    mutable size_t bindings = 0;
    /// An exchange, whose id is 0, comes before a queue of the same name.
    bool operator<(const Member& other) const {
      const int order = to->name.compare(other.to->name);
      return order != 0 ? order < 0 : to->queue < other.to->queue;
    }
  };
  using Ranked = boost::multi_index::ranked_unique<boost::multi_index::identity<Member>>;
  boost::multi_index_container<Member, boost::multi_index::indexed_by<Ranked>> members_;
};

class RandomIndex : public BindingIndex {
 public:
  explicit RandomIndex(bool keys_are_empty) : keys_are_empty_(keys_are_empty) {}
  std::optional<PeerError> check(std::string_view key, const FieldTable&) const override {
    if (!keys_are_empty_ || key.empty()) return std::nullopt;
    return PeerError::precondition_failed(
        "invalid binding key '" + std::string(key) +
        "' for an x-local-random exchange: the key must be empty");
  }
  Place add(const BindingView& binding) override {
    all_.add(binding.to);
    return nullptr;
  }
  void remove(const BindingView& binding, Place) override { all_.remove(binding.to); }
  void match(const RoutedMessage& message, RouteMatches& out) const override {
    if (all_.empty()) return;
    thread_local std::minstd_rand random{random_seed()};
    std::uniform_int_distribution<size_t> place(0, all_.size() - 1);
    for (size_t i = 0; i < message.keys().size(); ++i)
      append_destination(all_.at(place(random)), out);
  }

 private:
  const bool keys_are_empty_;
  DestinationSet all_;
};

}  // namespace

std::unique_ptr<BindingIndex> make_consistent_hash_index(HashOn hash_on) {
  return std::make_unique<ConsistentHashIndex>(std::move(hash_on));
}
std::unique_ptr<BindingIndex> make_random_index(bool keys_are_empty) {
  return std::make_unique<RandomIndex>(keys_are_empty);
}
std::unique_ptr<BindingIndex> make_modulus_hash_index() {
  return std::make_unique<ModulusHashIndex>();
}

}  // namespace tarry
