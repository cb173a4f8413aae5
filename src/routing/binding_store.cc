#include "routing/binding_store.h"

#include <algorithm>
#include <utility>

#include "routing/canonical_form.h"
#include "tarrymq/amqp/table_memory.h"

namespace tarry {

BindingIdentity::BindingIdentity(std::string_view binding_key, const FieldTable& arguments)
    : key(binding_key), canonical_arguments(canonical_form(arguments)) {}

bool BindingStore::add(const Destination& destination, BindingIdentity identity,
                       const FieldTable& arguments) {
  auto& [to, bound] = *bound_.try_emplace(destination).first;
  const auto [binding, is_new] = bound.by_identity.try_emplace(std::move(identity));
  if (!is_new) return false;
  const BindingView view{&to, binding->first.key, arguments};
  Stored& stored = binding->second;
  stored.arguments = arguments;
  stored.number = next_number_++;
  stored.claim_bytes = kBindingClaimBytes + 8 * view.key.size() + claim_of_arguments(arguments) +
                       index_->extra_claim_bytes(view);
  stored.place = index_->add(view);
  bound.by_number.emplace_hint(bound.by_number.end(), stored.number, Handle{&to, binding});
  all_.emplace_hint(all_.end(), stored.number, Handle{&to, binding});
  claim_.set(claimed_bytes_ += stored.claim_bytes);
  return true;
}

Binding BindingStore::take(ByDestination::iterator bound, ByIdentity::iterator binding) {
  auto node = bound->second.by_identity.extract(binding);
  Stored& stored = node.mapped();
  index_->remove({&bound->first, node.key().key, stored.arguments}, stored.place);
  all_.erase(stored.number);
  bound->second.by_number.erase(stored.number);
  claim_.set(claimed_bytes_ -= stored.claim_bytes);
  Binding taken{bound->first, std::move(node.key().key), std::move(stored.arguments)};
  if (bound->second.by_number.empty()) bound_.erase(bound);
  return taken;
}

bool BindingStore::remove(const Destination& destination, const BindingIdentity& identity) {
  const auto bound = bound_.find(destination);
  if (bound == bound_.end()) return false;
  const auto binding = bound->second.by_identity.find(identity);
  if (binding == bound->second.by_identity.end()) return false;
  take(bound, binding);
  return true;
}

const BindingStore::ByNumber* BindingStore::numbered(const Destination* destination) const {
  if (destination == nullptr) return &all_;
  const auto bound = bound_.find(*destination);
  return bound == bound_.end() ? nullptr : &bound->second.by_number;
}

std::vector<Binding> BindingStore::remove_some(const Destination* destination, size_t most) {
  std::vector<Binding> removed;
  const ByNumber* bindings = numbered(destination);
  if (bindings == nullptr) return removed;
  // The count is taken first, because `bindings` is destroyed with a destination's last binding.
  const size_t count = std::min(most, bindings->size());
  removed.reserve(count);
  while (removed.size() < count) {
    const Handle oldest = bindings->begin()->second;
    removed.push_back(take(bound_.find(*oldest.to), oldest.binding));
  }
  return removed;
}

const FieldTable* BindingStore::find(const Destination& destination,
                                     const BindingIdentity& identity) const {
  const auto bound = bound_.find(destination);
  if (bound == bound_.end()) return nullptr;
  const auto binding = bound->second.by_identity.find(identity);
  return binding == bound->second.by_identity.end() ? nullptr : &binding->second.arguments;
}

bool BindingStore::contains(const Destination& destination, std::string_view key) const {
  const auto bound = bound_.find(destination);
  if (bound == bound_.end()) return false;
  const ByIdentity& bindings = bound->second.by_identity;
  const auto first = bindings.lower_bound(BindingIdentity(key, {}));
  return first != bindings.end() && first->first.key == key;
}

std::vector<Binding> BindingStore::list(const Destination& destination,
                                        std::string_view key) const {
  std::vector<Binding> out;
  const auto bound = bound_.find(destination);
  if (bound == bound_.end()) return out;
  const ByIdentity& bindings = bound->second.by_identity;
  for (auto at = bindings.lower_bound(BindingIdentity(key, {}));
       at != bindings.end() && at->first.key == key; ++at) {
    out.push_back({bound->first, at->first.key, at->second.arguments});
  }
  return out;
}

std::vector<Binding> BindingStore::list(const Destination* destination, BindingCursor& cursor,
                                        size_t most, uint64_t most_bytes) const {
  std::vector<Binding> out;
  const ByNumber* bindings = numbered(destination);
  if (bindings == nullptr) cursor.done = true;
  if (cursor.done) return out;
  if (cursor.end == 0) cursor.end = next_number_;
  out.reserve(std::min({most, bindings->size(), most_bytes / kBindingClaimBytes}));
  uint64_t bytes = 0;
  for (auto at = bindings->lower_bound(cursor.next);
       at != bindings->end() && at->first < cursor.end; ++at) {
    if (out.size() == most || bytes >= most_bytes) {
      cursor.next = at->first;
      return out;
    }
    const auto& [identity, stored] = *at->second.binding;
    out.push_back({*at->second.to, identity.key, stored.arguments});
    bytes += stored.claim_bytes;
  }
  cursor.done = true;
  return out;
}

}  // namespace tarry
