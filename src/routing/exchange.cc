#include "tarrymq/routing/exchange.h"

#include <algorithm>
#include <array>
#include <mutex>
#include <shared_mutex>
#include <utility>

#include "routing/binding_index.h"
#include "routing/binding_store.h"
#include "routing/routed_message.h"
#include "tarrymq/amqp/table_memory.h"

namespace tarry {

namespace {

constexpr const char* kAlternates[] = {"alternate-exchange",
                                       "x-alternate-exchange"};  // their type was checked

constexpr std::array<std::pair<ExchangeType, std::string_view>, 10> kTypes{{
    {ExchangeType::direct, "direct"},
    {ExchangeType::fanout, "fanout"},
    {ExchangeType::topic, "topic"},
    {ExchangeType::headers, "headers"},
    {ExchangeType::retry, "x-retry"},
    {ExchangeType::delayed, "x-delayed-message"},
    {ExchangeType::consistent_hash, "x-consistent-hash"},
    {ExchangeType::random, "x-random"},
    {ExchangeType::local_random, "x-local-random"},
    {ExchangeType::modulus_hash, "x-modulus-hash"},
}};

/// Null for a type that has no bindings.
std::unique_ptr<BindingIndex> make_index(const ExchangeArguments& arguments) {
  switch (arguments.routes_as) {
    case ExchangeType::direct:
      return make_direct_index();
    case ExchangeType::fanout:
      return make_fanout_index();
    case ExchangeType::topic:
      return make_topic_index();
    case ExchangeType::headers:
      return make_headers_index();
    case ExchangeType::consistent_hash:
      return make_consistent_hash_index(arguments.hash_on);
    case ExchangeType::random:
      return make_random_index(false);
    case ExchangeType::local_random:
      return make_random_index(true);
    case ExchangeType::modulus_hash:
      return make_modulus_hash_index();
    case ExchangeType::retry:
    case ExchangeType::delayed:  // routes as another type
      return nullptr;
  }
  return nullptr;
}

/// A slice of a listing ends when its bindings claim this much, which bounds the time to copy them.
constexpr uint64_t kListingSliceClaimBytes = 16 << 20;

/// A bool alone doesn't say whether it is the value.
Result<bool, PeerError> outcome(bool is_new) { return {kAsValue, is_new}; }

template <class Value>
void sort_unique_from(std::vector<Value>& values, size_t first) {
  if (values.size() - first < 2) return;
  const auto begin = values.begin() + static_cast<ptrdiff_t>(first);
  if (!std::is_sorted(begin, values.end())) std::sort(begin, values.end());
  values.erase(std::unique(begin, values.end()), values.end());
}

}  // namespace

std::string_view exchange_type_name(ExchangeType type) {
  for (const auto& [known, name] : kTypes) {
    if (known == type) return name;
  }
  return "";
}

std::optional<ExchangeType> exchange_type_of(std::string_view name) {
  for (const auto& [type, known] : kTypes) {
    if (known == name && type != ExchangeType::retry) return type;
  }
  return std::nullopt;
}

struct Exchange::State {
  explicit State(const ExchangeArguments& arguments) : store(make_index(arguments)) {}
  std::shared_mutex mutex;  // guards what follows
  BindingStore store;
  std::optional<std::string> policy_alternate;
};

Exchange::Exchange(ExchangeSpec spec, ExchangeArguments arguments, std::string_view vhost)
    : spec_(std::move(spec)),
      arguments_(std::move(arguments)),
      cacheable_(arguments_.routes_as != ExchangeType::headers &&
                 arguments_.routes_as != ExchangeType::random &&
                 arguments_.routes_as != ExchangeType::local_random &&
                 arguments_.hash_on.what == HashOn::What::routing_key && !arguments_.delays &&
                 !arguments_.deduplication),
      deduplicator_(arguments_.deduplication
                        ? std::make_unique<Deduplicator>(*arguments_.deduplication, vhost)
                        : nullptr),
      state_(std::make_unique<State>(arguments_)) {}
Exchange::~Exchange() = default;

Result<std::unique_ptr<Exchange>, PeerError> Exchange::create(ExchangeSpec spec,
                                                              std::string_view vhost) {
  auto arguments = check_exchange_arguments(spec);
  if (!arguments) return arguments.error();
  std::unique_ptr<Exchange> exchange(new Exchange(std::move(spec), std::move(*arguments), vhost));
  exchange->claim_.set(kExchangeClaimBytes + claim_of_arguments(exchange->spec_.arguments));
  return exchange;
}

Result<bool, PeerError> Exchange::bind(const Destination& destination, std::string_view key,
                                       const FieldTable& arguments) {
  const BindingIndex* index = state_->store.index();
  if (index == nullptr) {
    return PeerError::access_refused("exchange '" + spec_.name + "' of type '" +
                                     std::string(exchange_type_name(spec_.type)) +
                                     "' does not accept bindings");
  }
  if (auto error = index->check(key, arguments)) return *std::move(error);
  BindingIdentity identity(key, arguments);
  std::unique_lock lock(state_->mutex);
  return outcome(state_->store.add(destination, std::move(identity), arguments));
}

bool Exchange::has_binding(const Destination& destination, std::string_view key,
                           const FieldTable& arguments) const {
  const BindingIdentity identity(key, arguments);
  std::shared_lock lock(state_->mutex);
  return state_->store.find(destination, identity) != nullptr;
}

std::optional<FieldTable> Exchange::bound_arguments(const Destination& destination,
                                                    std::string_view key,
                                                    const FieldTable& arguments) const {
  const BindingIdentity identity(key, arguments);
  std::shared_lock lock(state_->mutex);
  const FieldTable* stored = state_->store.find(destination, identity);
  return stored ? std::optional(*stored) : std::nullopt;
}

bool Exchange::has_bindings_to(const Destination& destination) const {
  std::shared_lock lock(state_->mutex);
  return state_->store.contains(destination);
}

bool Exchange::has_bindings_to(const Destination& destination, std::string_view key) const {
  std::shared_lock lock(state_->mutex);
  return state_->store.contains(destination, key);
}

bool Exchange::unbind(const Destination& destination, std::string_view key,
                      const FieldTable& arguments) {
  const BindingIdentity identity(key, arguments);
  std::unique_lock lock(state_->mutex);
  return state_->store.remove(destination, identity);
}

std::vector<Binding> Exchange::unbind_all(const Destination& destination, size_t most) {
  std::unique_lock lock(state_->mutex);
  return state_->store.remove_some(&destination, most);
}

std::vector<Binding> Exchange::unbind_any(size_t most) {
  std::unique_lock lock(state_->mutex);
  return state_->store.remove_some(nullptr, most);
}

std::vector<Binding> Exchange::bindings_to(const Destination& destination) const {
  BindingCursor cursor;
  std::shared_lock lock(state_->mutex);
  return state_->store.list(&destination, cursor, SIZE_MAX, UINT64_MAX);
}

std::vector<Binding> Exchange::bindings_to(const Destination& destination,
                                           std::string_view key) const {
  std::shared_lock lock(state_->mutex);
  return state_->store.list(destination, key);
}

std::vector<Binding> Exchange::bindings(BindingCursor& cursor, size_t most) const {
  std::shared_lock lock(state_->mutex);
  return state_->store.list(nullptr, cursor, most, kListingSliceClaimBytes);
}

std::vector<Binding> Exchange::bindings_to(const Destination& destination, BindingCursor& cursor,
                                           size_t most) const {
  std::shared_lock lock(state_->mutex);
  return state_->store.list(&destination, cursor, most, kListingSliceClaimBytes);
}

size_t Exchange::binding_count() const {
  std::shared_lock lock(state_->mutex);
  return state_->store.size();
}

void Exchange::match(std::string_view routing_key, ByteSpan headers, RouteMatches& out,
                     const PropertiesView* properties) const {
  match(RoutedMessage({&routing_key, 1}, headers, properties), out);
}

void Exchange::match(const RoutedMessage& message, RouteMatches& out) const {
  const BindingIndex* index = state_->store.index();
  if (index == nullptr) return;
  const size_t queues_before = out.queues.size();
  const size_t exchanges_before = out.exchanges.size();
  {
    std::shared_lock lock(state_->mutex);
    index->match(message, out);
  }
  sort_unique_from(out.queues, queues_before);
  sort_unique_from(out.exchanges, exchanges_before);
}

std::optional<std::string> Exchange::alternate() const {
  for (const char* name : kAlternates) {
    if (const FieldValue* argument = spec_.arguments.find(name)) return *argument->text();
  }
  std::shared_lock lock(state_->mutex);
  return state_->policy_alternate;
}

bool Exchange::seen_before(ByteSpan headers, uint64_t now_ms, std::string& value) {
  if (!deduplicator_) return false;
  std::lock_guard lock(deduplicator_mutex_);
  auto found = deduplicator_->value_of(headers);
  if (!found) return false;
  value = *found;
  return deduplicator_->seen_before(std::move(*found), headers, now_ms);
}

void Exchange::forget_seen(const std::string& value) {
  if (!deduplicator_) return;
  std::lock_guard lock(deduplicator_mutex_);
  deduplicator_->forget(value);
}

void Exchange::set_policy_alternate(std::optional<std::string> name) {
  std::unique_lock lock(state_->mutex);
  state_->policy_alternate = std::move(name);
}

}  // namespace tarry
