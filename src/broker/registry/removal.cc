#include "broker/registry/removal.h"

#include <utility>

#include "broker/moves/trashes.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/holding.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

/// The slice looks at the clock after this many bindings.
constexpr size_t kBindingsAtOnce = 16;

/// The words of a topic key and the arguments of a headers binding each have a place in an index.
int64_t steps_to_remove(const std::vector<Binding>& bindings) {
  size_t steps = 1;
  for (const Binding& binding : bindings)
    steps += 2 + binding.key.size() / 8 + binding.arguments.entries.size();
  return static_cast<int64_t>(steps);
}

Reservations& reservations_for(Vhost& vhost, const Destination& name) {
  return name.is_queue() ? vhost.reserved_queue_names : vhost.reserved_exchange_names;
}

}  // namespace

Task back_on_this_shard(Task then) {
  return
      [home = Shard::current(), then = std::move(then)]() mutable { home->post(std::move(then)); };
}

void Removal::remove_queue(QueueEntry& entry) {
  const std::string& name = entry.identity().name;
  const QueueId id = entry.handle->id;
  if (entry.stored()) {
    batch_.erases.push_back(definition::queue_key(vhost_->name, name));
    batch_.puts.emplace_back(definition::tombstone_key(id), definition::tombstone_value());
    if (const auto& exceptions = entry.flow().exceptions) {
      for (const auto& named : *exceptions)
        batch_.erases.push_back(definition::exception_key(vhost_->name, name, named.first));
    }
  }
  core_->trashes->release(*vhost_, entry, batch_);
  if (entry.identity().type == QueueType::holding) vhost_->reserved_queue_names.release(name);
  add_leftover(
      {Destination::to_queue(id, name), entry.stored(), std::move(entry.sources.get()), {}});
  vhost_->drop_queue(entry);
}

void Removal::remove_exchange(std::string_view name) {
  std::unique_ptr<Exchange> exchange = vhost_->take_exchange(name);
  if (!exchange) return;
  // While a vhost is deleted, the holding queue may have gone first.
  const auto holding = exchange->delays() ? vhost_->queues.find(holding_name(exchange->name()))
                                          : vhost_->queues.end();
  if (holding != vhost_->queues.end() && holding->second->stored() && !vhost_->deleted) {
    delete_holding_queue(*core_, *vhost_, holding->second->handle);
  } else if (holding != vhost_->queues.end()) {
    end_internal_queue(*core_, holding->second->handle, true);
    remove_queue(*holding->second);
  }
  Leftover leftover{Destination::to_exchange(exchange->name()), exchange->spec().durable, {}, {}};
  if (leftover.stored)
    batch_.erases.push_back(definition::exchange_key(vhost_->name, exchange->name()));
  if (auto bound = vhost_->exchange_sources.extract(exchange->name()))
    leftover.sources = std::move(bound.mapped());
  if (!exchange->empty()) leftover.exchange = std::move(exchange);
  add_leftover(std::move(leftover));
}

void Removal::remove_if_unused(const Exchange& exchange) {
  if (exchange.spec().auto_delete && exchange.empty()) remove_exchange(exchange.name());
}

void Removal::add_leftover(Leftover leftover) {
  if (leftover.sources.empty() && !leftover.exchange) return;
  names_.push_back(leftover.destination);
  leftovers_.push_back(std::move(leftover));
}

/// A client can chain any number of auto-delete exchanges, so this must not recurse.
bool Removal::proceed(Slice& slice) {
  while (!leftovers_.empty()) {
    Leftover& last = leftovers_.back();
    const bool has_destinations = last.exchange && !last.exchange->empty();
    if (!has_destinations && last.sources.empty())
      leftovers_.pop_back();
    else if (!slice.has_room())
      return false;
    else if (has_destinations)
      unbind_destinations(*last.exchange, slice);
    else
      unbind_from_a_source(last, slice);
  }
  release_names();
  return true;
}

void Removal::unbind_from_a_source(Leftover& removed, Slice& slice) {
  const auto source = vhost_->exchanges.find(*removed.sources.begin());
  if (source == vhost_->exchanges.end()) {
    removed.sources.erase(removed.sources.begin());
    return slice.spend(1);
  }
  Exchange& exchange = *source->second;
  const std::vector<Binding> bindings = exchange.unbind_all(removed.destination, kBindingsAtOnce);
  if (bindings.size() < kBindingsAtOnce) removed.sources.erase(removed.sources.begin());
  slice.spend(steps_to_remove(bindings));
  if (bindings.empty()) return;
  if (removed.stored && exchange.spec().durable) {
    for (const Binding& binding : bindings) {
      batch_.erases.push_back(definition::binding_key(
          vhost_->name, exchange.name(), binding.destination, binding.key, binding.arguments));
    }
  }
  ++vhost_->version;
  remove_if_unused(exchange);  // This comes last, because it moves `removed`.
}

void Removal::unbind_destinations(Exchange& removed, Slice& slice) {
  const std::vector<Binding> bindings = removed.unbind_any(kBindingsAtOnce);
  for (const Binding& binding : bindings) {
    const Destination& to = binding.destination;
    vhost_->forget_source(to, removed.name());
    // Erasing a binding that was never stored does no harm, but the answer would wait for it.
    const auto queue = to.is_queue() ? vhost_->by_id.find(to.queue) : vhost_->by_id.end();
    const bool transient = queue != vhost_->by_id.end() && !queue->second->identity.durable;
    if (removed.spec().durable && !transient) {
      batch_.erases.push_back(definition::binding_key(vhost_->name, removed.name(), to, binding.key,
                                                      binding.arguments));
    }
  }
  slice.spend(steps_to_remove(bindings));
}

/// Whoever waits for a name needs the lock, and so acts after the commit.
void Removal::release_names() {
  for (size_t i = 0; i < reserved_; ++i)
    reservations_for(*vhost_, names_[i]).release(names_[i].name);
  names_.clear();
  reserved_ = 0;
}

void Removal::commit(Lock& lock) {
  for (; reserved_ < names_.size(); ++reserved_)
    reservations_for(*vhost_, names_[reserved_]).reserve(names_[reserved_].name);
  core_->commit(lock, std::exchange(batch_, {}));
}

bool Removal::finish(Lock& lock) {
  Core& core = *core_;
  const bool done = leftovers_.empty() || proceed(core.sliced.slice_of_turn());
  commit(lock);
  if (done) return true;
  core.sliced.add([&core, rest = std::make_shared<Removal>(std::move(*this))](Slice& slice) {
    Lock again(core.registry.mutex);
    const bool finished = rest->proceed(slice);
    rest->commit(again);
    return finished;
  });
  return false;
}

}  // namespace tarry
