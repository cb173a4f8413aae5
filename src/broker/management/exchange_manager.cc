// Exchanges and bindings as the management interface lists them.
#include "broker/management/management_face.h"
#include "broker/registry/meant_names.h"
#include "broker/registry/registry_reader.h"

namespace tarry {
namespace {

void copy_exchange_figures(const ExchangeFigures& figures, ExchangeInfo& info) {
  info.published_in = figures.in.load(std::memory_order_relaxed);
  info.published_out = figures.out.load(std::memory_order_relaxed);
  info.unroutable_returned = figures.returned.load(std::memory_order_relaxed);
  info.unroutable_dropped = figures.dropped.load(std::memory_order_relaxed);
}

ExchangeInfo exchange_info(const Vhost& vhost, const Exchange& exchange) {
  const ExchangeSpec& spec = exchange.spec();
  ExchangeInfo info{vhost.name,
                    spec.name,
                    std::string(exchange_type_name(spec.type)),
                    spec.durable,
                    spec.auto_delete,
                    spec.internal,
                    spec.arguments,
                    "",
                    {},
                    0,
                    0};
  copy_exchange_figures(*exchange.figures(), info);
  info.bindings = exchange.binding_count();
  if (const auto holding = vhost.by_id.find(exchange.holding_queue());
      holding != vhost.by_id.end()) {
    const QueueNumbers numbers = holding->second->figures().read();
    info.messages_delayed = numbers[Figure::delayed] + numbers[Figure::ready];
  }
  if (const Policy* policy = ruling_policy(vhost.policies, spec.name, PolicyTarget::exchange)) {
    info.policy = policy->info.name;
    info.effective_policy_definition = policy->info.definition;
  }
  return info;
}

ExchangeInfo default_exchange(const Vhost& vhost) {
  ExchangeInfo info{vhost.name, "", "direct", true, false, false, {}, "", {}};
  copy_exchange_figures(*vhost.default_exchange, info);
  return info;
}

/// Lists the bindings of one vhost. It leaves their properties_key empty, because the hash in it
/// is better computed without the lock.
class BindingLister {
 public:
  BindingLister(RegistryReader& reader, const Vhost& vhost, std::vector<BindingInfo>& out)
      : reader_(reader), vhost_(vhost), out_(out) {}

  void list(BindingEnds ends) {
    if (ends.source) ends.source = without_line_ends(*ends.source);
    if (!ends.destination) return list_from(ends.source);
    if (ends.destination_is_queue)
      list_to_queue(meant_queue(vhost_, *ends.destination), ends);
    else
      list_to_exchange(without_line_ends(*ends.destination), ends);
  }

 private:
  void list_from(const std::optional<std::string>& source) {
    if (!source || source->empty()) {
      reader_.each_queue_by_name(vhost_, "",
                                 [&](const QueueEntry& queue) { add_default(queue.identity()); });
    }
    if (source) return add_all(*source, std::nullopt);
    reader_.each(vhost_.exchanges_by_name, [&](const auto& named) {
      if (!named.second->empty()) add_all(std::string(named.first), std::nullopt);
    });
  }

  void list_to_queue(const std::string& name, const BindingEnds& ends) {
    // The entry must not be held across slices, because the queue's state ends with it.
    const auto find = [&]() -> const QueueEntry* { return vhost_.find_queue(name).get(); };
    const QueueEntry* queue = find();
    if (queue == nullptr) return;
    if (ends.source.value_or("").empty() && ends.routing_key.value_or(name) == name)
      add_default(queue->identity());
    list_to(Destination::to_queue(queue->handle->id, name), ends, [&] {
      const QueueEntry* now = find();
      return now != nullptr ? &now->sources : nullptr;
    });
  }

  void list_to_exchange(const std::string& name, const BindingEnds& ends) {
    if (vhost_.find_exchange(name) == nullptr) return;
    list_to(Destination::to_exchange(name), ends,
            [&] { return find_in(vhost_.exchange_sources, name); });
  }

  template <class FindSources>
  void list_to(const Destination& destination, const BindingEnds& ends, FindSources find_sources) {
    if (ends.source) return list_pair(*ends.source, destination, ends);
    reader_.each_found(find_sources, [&](const std::string& source) {
      list_pair(std::string(source), destination, ends);
    });
  }

  void list_pair(const std::string& source, const Destination& destination,
                 const BindingEnds& ends) {
    if (!ends.routing_key) return add_all(source, destination);
    const std::string& key = *ends.routing_key;
    const Exchange* exchange = vhost_.find_exchange(source);
    if (exchange == nullptr || !exchange->has_bindings_to(destination, key)) return;
    if (ends.arguments_hash == "") {
      if (exchange->has_binding(destination, key, {})) add(source, {destination, key, {}});
    } else if (exchange->depends_on_headers()) {
      // Here many bindings usually share a key, so they have to be read in slices.
      reader_.each_binding(vhost_, source, destination, [&](const Binding& binding) {
        if (binding.key == key) add(source, binding);
      });
    } else {
      for (const Binding& binding : exchange->bindings_to(destination, key)) add(source, binding);
    }
  }

  void add_all(const std::string& source, const std::optional<Destination>& destination) {
    reader_.each_binding(vhost_, source, destination,
                         [&](const Binding& binding) { add(source, binding); });
  }

  void add(const std::string& source, const Binding& binding) {
    out_.push_back({vhost_.name, source, binding.destination.name, binding.key,
                    binding.destination.is_queue(), binding.arguments, ""});
  }

  void add_default(const QueueIdentity& queue) {
    // Nobody reaches a holding queue by its name.
    if (queue.type != QueueType::holding)
      out_.push_back({vhost_.name, "", queue.name, queue.name, true, {}, ""});
  }

  RegistryReader& reader_;
  const Vhost& vhost_;
  std::vector<BindingInfo>& out_;
};

}  // namespace

std::vector<ExchangeInfo> ManagementFace::exchanges(const Scope& scope) {
  return gather<ExchangeInfo>(core_, [&](RegistryReader& reader, std::vector<ExchangeInfo>& out) {
    reader.each_vhost(scope, [&](const Vhost& vhost) {
      out.push_back(default_exchange(vhost));
      reader.each(vhost.exchanges_by_name,
                  [&](const auto& named) { out.push_back(exchange_info(vhost, *named.second)); });
    });
  });
}

std::optional<ExchangeInfo> ManagementFace::exchange(std::string_view vhost,
                                                     std::string_view name) {
  std::shared_lock lock(core_.registry.mutex);
  auto found = core_.registry.find_vhost(vhost);
  if (!found) return std::nullopt;
  const std::string meant = without_line_ends(name);
  if (meant.empty()) return default_exchange(*found);
  Exchange* one = found->find_exchange(meant);
  if (!one) return std::nullopt;
  return exchange_info(*found, *one);
}

std::vector<BindingInfo> ManagementFace::bindings(const Scope& scope, const BindingEnds& ends) {
  const std::string hash = ends.arguments_hash.value_or("");
  if (!hash.empty() && !scope.vhost.empty() && ends.source && ends.destination &&
      ends.routing_key) {
    auto found = binding_finder_.find(scope.vhost, ends);
    return found ? std::vector{std::move(*found)} : std::vector<BindingInfo>();
  }
  auto all = gather<BindingInfo>(core_, [&](RegistryReader& reader, std::vector<BindingInfo>& out) {
    reader.each_vhost(scope,
                      [&](const Vhost& vhost) { BindingLister(reader, vhost, out).list(ends); });
  });
  for (BindingInfo& binding : all)
    binding.properties_key = properties_key_of(binding.routing_key, binding.arguments);
  if (!hash.empty()) {
    std::erase_if(
        all, [&](const BindingInfo& one) { return !one.properties_key.ends_with("~" + hash); });
  }
  return all;
}

}  // namespace tarry
