#include <openssl/evp.h>

#include <algorithm>

#include "broker/definition_codec.h"
#include "broker/management_face.h"
#include "broker/meant_names.h"
#include "broker/passwords.h"
#include "broker/queue_retry.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/retry/retry_arguments.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

/// An internal queue shows the messages that wait in it as ready.
void show_delayed_as_ready(const QueueNumbers& from, QueueNumbers& to) {
  to.set(Figure::ready, from[Figure::delayed]);
  to.set(Figure::ready_bytes, from[Figure::delayed_bytes]);
  to.set(Figure::delayed, 0);
  to.set(Figure::delayed_bytes, 0);
}

QueueInfo queue_info(const Registry& registry, const QueueEntry& entry) {
  const QueueIdentity& identity = entry.identity();
  QueueInfo info;
  info.vhost = identity.vhost;
  info.name = identity.name;
  info.type = identity.type;
  info.durable = entry.durable;
  info.exclusive = identity.exclusive;
  info.auto_delete = identity.auto_delete;
  info.arguments = entry.arguments;
  info.policy = entry.policy;
  info.operator_policy = entry.operator_policy;
  info.effective_policy_definition = entry.definition;
  const QueueSettings settings = registry.effective(identity, entry);
  info.retry_enabled = settings.retry_enabled;
  info.delivery_limit = settings.delivery_limit;
  if (const RetryRule* rule = ruling_retry_rule(identity, entry)) info.retry_rule = rule->info.name;
  info.exclusive_owner = entry.exclusive_owner;
  info.numbers = entry.handle->figures().read();
  info.id = entry.handle->id.value;
  if (identity.type == QueueType::holding) {
    info.internal = true;
    info.owner = identity.holds_for;
    show_delayed_as_ready(info.numbers, info.numbers);
  }
  return info;
}

/// After retries are turned off, the companion stays until nothing waits (retry-rules 45).
bool has_companion(const QueueIndex::Item& queue) {
  const QueueFigures& figures = *queue.figures;
  if (figures[Figure::delayed] > 0) return queue.identity->type != QueueType::holding;
  return figures.retry_enabled.load(std::memory_order_relaxed) &&
         queue.entry->companion_gone_at != figures[Figure::retries_scheduled];
}

QueueNumbers companion_numbers(const QueueNumbers& owner) {
  QueueNumbers numbers;
  for (const FigureRow& row : kFigureTable) {
    if (row.in_companion)
      std::ranges::copy(owner.cells(row.figure), numbers.cells(row.figure).begin());
  }
  show_delayed_as_ready(owner, numbers);
  return numbers;
}

/// A companion is listed like any other queue, but as an internal one (retry-rules 21).
QueueInfo companion_info(const QueueEntry& entry) {
  const QueueIdentity& identity = entry.identity();
  QueueInfo info;
  info.vhost = identity.vhost;
  info.name = companion_name(identity.name);
  info.durable = entry.durable;
  info.exclusive = identity.exclusive;
  info.auto_delete = identity.auto_delete;
  info.internal = true;
  info.owner = identity.name;
  info.exclusive_owner = entry.exclusive_owner;
  info.id = entry.handle->id.value;
  info.numbers = companion_numbers(entry.handle->figures().read());
  return info;
}

/// Visits a queue and its companion. It avoids reading the entry, which is not in the cache.
void summarize(const Vhost& vhost, const QueueIndex::Item& queue, std::string& name_buffer,
               const std::function<void(const QueueSummary&)>& visit) {
  static const std::string kNoPolicy;
  const QueueIdentity& identity = *queue.identity;
  const bool durable = identity.exclusive ? queue.entry->durable : identity.durable;
  const bool holding = identity.type == QueueType::holding;
  QueueNumbers numbers = queue.figures->read();
  if (holding) show_delayed_as_ready(numbers, numbers);
  visit({vhost.name, identity.name, identity.holds_for, queue.entry->policy, identity.type, durable,
         identity.exclusive, identity.auto_delete, holding,
         queue.figures->retry_enabled.load(std::memory_order_relaxed), numbers, queue.id.value});
  if (!has_companion(queue)) return;
  name_buffer.assign(kCompanionPrefix).append(identity.name);
  visit({vhost.name, name_buffer, identity.name, kNoPolicy, QueueType::classic, durable,
         identity.exclusive, identity.auto_delete, true, false, companion_numbers(numbers),
         queue.id.value});
}

void add_queue_totals(const Vhost& vhost, QueueNumbers& totals) {
  totals.add(vhost.past);
  vhost.queue_index.walk({.figures = true},
                         [&](const QueueIndex::Item& queue) { totals.add(queue.figures->read()); });
}

/// Encodes a routing key for a path as RabbitMQ does. A space becomes "+", and "~" is encoded
/// because it separates the key from the hash of the arguments.
std::string encoded_routing_key(std::string_view key) {
  constexpr std::string_view kHex = "0123456789ABCDEF";
  const bool dots = key == "." || key == "..";  // HTTP clients would remove them from a path
  std::string out;
  out.reserve(key.size());
  for (const char c : key) {
    const auto byte = static_cast<unsigned char>(c);
    const bool plain = (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') ||
                       c == '-' || c == '_' || (c == '.' && !dots);
    if (plain || c == ' ')
      out.push_back(plain ? c : '+');
    else
      out += {'%', kHex[byte >> 4], kHex[byte & 15]};
  }
  return out;
}

void add_default_binding(const Vhost& vhost, const QueueIdentity& queue,
                         std::vector<BindingInfo>& out) {
  // Nobody reaches a holding queue by its name.
  if (queue.type != QueueType::holding)
    out.push_back(
        {vhost.name, "", queue.name, queue.name, true, {}, encoded_routing_key(queue.name)});
}

/// Without a value, `source` matches all exchanges.
void add_bindings_from(const Vhost& vhost, const std::optional<std::string>& source,
                       std::vector<BindingInfo>& out) {
  if (!source || source->empty()) {
    if (out.empty()) out.reserve(vhost.queues.size());
    vhost.queue_index.walk({.name = true}, [&](const QueueIndex::Item& queue) {
      add_default_binding(vhost, *queue.identity, out);
    });
  }
  for (const auto& [name, exchange] : vhost.exchanges) {
    if (source && *source != name) continue;
    for (const Binding& binding : exchange->bindings())
      out.push_back(binding_info(vhost.name, name, binding));
  }
}

void add_bindings_to(const Vhost& vhost, const BindingEnds& ends, std::vector<BindingInfo>& out) {
  const auto add = [&](const std::set<std::string>& sources, const Destination& destination) {
    for (const std::string& source : sources) {
      const Exchange* exchange = vhost.find_exchange(source);
      if (!exchange || (ends.source && *ends.source != source)) continue;
      for (const Binding& binding : exchange->bindings_to(destination))
        out.push_back(binding_info(vhost.name, source, binding));
    }
  };
  const std::string& name = *ends.destination;
  if (!ends.destination_is_queue) {
    const auto found = vhost.exchange_sources.find(name);
    if (found != vhost.exchange_sources.end()) add(found->second, Destination::to_exchange(name));
  } else if (const auto queue = vhost.find_queue(name)) {
    if (!ends.source || ends.source->empty()) add_default_binding(vhost, queue->identity(), out);
    add(queue->sources, Destination::to_queue(queue->handle->id, name));
  }
}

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

}  // namespace

std::string properties_key_of(std::string_view routing_key, const FieldTable& arguments) {
  if (arguments.empty()) return routing_key.empty() ? "~" : encoded_routing_key(routing_key);
  std::string encoded = arguments.encode();
  unsigned char sum[EVP_MAX_MD_SIZE];
  unsigned size = 0;
  EVP_Digest(encoded.data(), encoded.size(), sum, &size, EVP_sha256(), nullptr);
  std::string hash = base64_encode({reinterpret_cast<const char*>(sum), 15});
  for (char& c : hash) c = c == '+' ? '-' : c == '/' ? '_' : c;
  return encoded_routing_key(routing_key) + "~" + hash;
}

BindingInfo binding_info(const std::string& vhost, const std::string& source,
                         const Binding& binding) {
  return {vhost,
          source,
          binding.destination.name,
          binding.key,
          binding.destination.is_queue(),
          binding.arguments,
          properties_key_of(binding.key, binding.arguments)};
}

std::vector<std::shared_ptr<Vhost>> ManagementFace::in_scope(const Scope& scope) const {
  std::vector<std::shared_ptr<Vhost>> out;
  if (scope.vhost.empty()) {
    for (const auto& [name, vhost] : core_.registry.vhosts) out.push_back(vhost);
  } else if (auto vhost = core_.registry.find_vhost(scope.vhost)) {
    out.push_back(std::move(vhost));
  }
  return out;
}

OverviewInfo ManagementFace::overview(const Scope& scope) { return make_overview(scope, true); }
OverviewInfo ManagementFace::overview_without_totals() { return make_overview({}, false); }

OverviewInfo ManagementFace::make_overview(const Scope& scope, bool with_totals) {
  OverviewInfo info;
  info.version = TARRYMQ_VERSION;
  info.node = info.cluster_name = core_.options.node_name;
  info.uptime_ms =
      static_cast<uint64_t>((core_.clock.steady_now().ns - core_.started_at.ns) / 1'000'000);
  {
    std::shared_lock lock(core_.registry.mutex);
    if (with_totals && scope.vhost.empty()) info.totals.add(core_.registry.past);
    for (const auto& vhost : in_scope(scope)) {
      info.exchanges += vhost->exchanges.size() + 1;
      info.queues += vhost->queues.size();
      if (with_totals) add_queue_totals(*vhost, info.totals);
    }
  }
  info.consumers = info.totals[Figure::consumers];
  for (const auto& connection : connections(scope)) {
    ++info.connections;
    info.channels += connection->channel_count.load(std::memory_order_relaxed);
  }
  info.connections_opened = core_.connections_opened.load(std::memory_order_relaxed);
  info.connections_closed = core_.connections_closed.load(std::memory_order_relaxed);
  info.queues_created = core_.queues_created.load(std::memory_order_relaxed);
  info.queues_declared =
      info.queues_created + core_.queues_redeclared.load(std::memory_order_relaxed);
  info.queues_deleted = core_.queues_deleted.load(std::memory_order_relaxed);
  const ConnectionTotals totals = core_.connections.totals();
  info.channels_opened = totals.channels_opened;
  info.channels_closed = totals.channels_closed;
  info.received = totals.published;
  info.received_confirmed = totals.confirmed;
  info.received_with_confirm = totals.published_with_confirm;
  info.received_sizes = totals.published_sizes;
  info.unroutable_returned = totals.returned;
  info.unroutable_dropped = totals.unroutable;
  info.bytes_in = totals.bytes_in;
  info.bytes_out = totals.bytes_out;
  info.receives = totals.receives;
  info.sends = totals.sends;
  info.now_ms = core_.clock.wall_now().floor_ms();
  info.disk_alarm_reason = core_.store.disk_alarm_reason();
  info.read_alarm = core_.store.read_alarm();
  info.disk_alarm = core_.store.disk_alarm();
  for (const std::string& alarm : core_.connections.alarms())
    info.memory_alarm = info.memory_alarm || alarm == "memory";
  std::lock_guard lock(core_.listeners_mutex);
  info.listeners = core_.listeners;
  info.facts = core_.facts;
  return info;
}

std::vector<VhostInfo> ManagementFace::vhosts(const Scope&) { return make_vhosts(true); }
std::vector<VhostInfo> ManagementFace::vhosts_without_totals(const Scope&) {
  return make_vhosts(false);
}

std::vector<VhostInfo> ManagementFace::make_vhosts(bool with_totals) {
  std::shared_lock lock(core_.registry.mutex);
  std::vector<VhostInfo> out;
  for (const auto& [name, vhost] : core_.registry.vhosts) {
    VhostInfo info = vhost->about;
    info.name = name;
    info.totals = {};
    info.queues = vhost->queues.size();
    if (with_totals) add_queue_totals(*vhost, info.totals);
    out.push_back(std::move(info));
  }
  return out;
}

std::vector<ExchangeInfo> ManagementFace::exchanges(const Scope& scope) {
  std::shared_lock lock(core_.registry.mutex);
  std::vector<ExchangeInfo> out;
  for (const auto& vhost : in_scope(scope)) {
    out.push_back(default_exchange(*vhost));
    for (const auto& [name, exchange] : vhost->exchanges)
      out.push_back(exchange_info(*vhost, *exchange));
  }
  return out;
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

std::vector<QueueInfo> ManagementFace::queues(const Scope& scope) {
  std::shared_lock lock(core_.registry.mutex);
  std::vector<QueueInfo> out;
  for (const auto& vhost : in_scope(scope)) {
    if (out.empty()) out.reserve(vhost->queues.size());
    vhost->queue_index.walk({.name = true, .figures = true}, [&](const QueueIndex::Item& queue) {
      out.push_back(queue_info(core_.registry, *queue.entry));
      if (has_companion(queue)) out.push_back(companion_info(*queue.entry));
    });
  }
  return out;
}

std::optional<QueueInfo> ManagementFace::queue(std::string_view vhost, std::string_view name) {
  std::shared_lock lock(core_.registry.mutex);
  auto found = core_.registry.find_vhost(vhost);
  if (!found) return std::nullopt;
  const std::string meant = meant_queue(*found, name);
  if (is_companion_name(meant)) {
    auto owner = found->find_queue(companion_owner(meant));
    if (!owner || !has_companion(found->queue_index.at(owner->position))) return std::nullopt;
    return companion_info(*owner);
  }
  auto entry = found->find_queue(meant);
  if (!entry) return std::nullopt;
  return queue_info(core_.registry, *entry);
}

void ManagementFace::each_queue(const Scope& scope,
                                const std::function<void(const QueueSummary&)>& visit) {
  std::shared_lock lock(core_.registry.mutex);
  std::string name_buffer;
  for (const auto& vhost : in_scope(scope)) {
    vhost->queue_index.walk({.name = true, .figures = true}, [&](const QueueIndex::Item& queue) {
      summarize(*vhost, queue, name_buffer, visit);
    });
  }
}

std::vector<BindingInfo> ManagementFace::bindings(const Scope& scope, const BindingEnds& ends) {
  std::shared_lock lock(core_.registry.mutex);
  std::vector<BindingInfo> out;
  for (const auto& vhost : in_scope(scope)) {
    BindingEnds meant = ends;
    if (ends.source) meant.source = without_line_ends(*ends.source);
    if (!ends.destination) {
      add_bindings_from(*vhost, meant.source, out);
      continue;
    }
    meant.destination = ends.destination_is_queue ? meant_queue(*vhost, *ends.destination)
                                                  : without_line_ends(*ends.destination);
    add_bindings_to(*vhost, meant, out);
  }
  return out;
}

std::vector<std::shared_ptr<const ConnectionFigures>> ManagementFace::connections(
    const Scope& scope) {
  auto all = core_.connections.all();
  if (!scope.vhost.empty())
    std::erase_if(all, [&](const auto& c) { return c->info.vhost != scope.vhost; });
  return all;
}

WallTime ManagementFace::now() { return core_.clock.wall_now(); }
TimeOfDay ManagementFace::time_of_day() { return time_of_day_.read(core_.clock); }

std::shared_ptr<const ConnectionFigures> ManagementFace::connection(ConnectionId id) {
  return core_.connections.find(id);
}

bool ManagementFace::close_connection(std::string_view name, std::string reason) {
  bool found = false;
  for (const auto& connection : core_.connections.all()) {
    if (connection->info.name == name)
      found = core_.connections.close(connection->info.id, 320, reason) || found;
  }
  return found;
}

void ManagementFace::set_listeners(std::vector<ListenerInfo> listeners) {
  std::lock_guard lock(core_.listeners_mutex);
  core_.listeners = std::move(listeners);
}

void ManagementFace::set_node_facts(NodeFacts facts) {
  std::lock_guard lock(core_.listeners_mutex);
  core_.facts = std::move(facts);
}

void ManagementFace::consumers(const Scope& scope,
                               std::function<void(std::vector<ConsumerView>)> answer) {
  struct Gathering {
    std::mutex mutex;
    std::vector<ConsumerView> found;
    size_t left = 0;
    std::function<void(std::vector<ConsumerView>)> answer;
    void done(const QueueIdentity& queue, std::vector<ConsumerInfo> consumers) {
      std::unique_lock lock(mutex);
      for (ConsumerInfo& c : consumers) found.push_back({queue.vhost, queue.name, std::move(c)});
      if (--left > 0) return;
      lock.unlock();
      answer(std::move(found));
    }
  };
  std::vector<std::shared_ptr<QueueHandle>> with_some;
  {
    std::shared_lock lock(core_.registry.mutex);
    for (const auto& vhost : in_scope(scope)) {
      vhost->queue_index.walk({.figures = true}, [&](const QueueIndex::Item& queue) {
        if ((*queue.figures)[Figure::consumers] > 0) with_some.push_back(queue.entry->handle);
      });
    }
  }
  auto gathering = std::make_shared<Gathering>();
  gathering->answer = std::move(answer);
  gathering->left = with_some.size();
  if (with_some.empty()) {
    gathering->answer({});
    return;
  }
  for (const auto& handle : with_some) {
    handle->consumers([gathering, handle](std::vector<ConsumerInfo> consumers) {
      gathering->done(handle->identity, std::move(consumers));
    });
  }
}

OverviewInfo ManagementFace::node_overview() { return overview_without_totals(); }

std::shared_ptr<const ConnectionFigures> ManagementFace::connection_named(std::string_view name) {
  for (const auto& connection : core_.connections.all()) {
    if (connection->info.name == name) return connection;
  }
  return nullptr;
}

void ManagementFace::channel_consumers(ConnectionId connection, uint16_t channel,
                                       std::function<void(std::vector<ConsumerView>)> answer) {
  consumers({}, [=](std::vector<ConsumerView> views) {
    std::erase_if(views, [&](const ConsumerView& view) {
      return view.consumer.connection != connection || view.consumer.channel != channel;
    });
    answer(std::move(views));
  });
}

std::optional<PolicyInfo> ManagementFace::policy(std::string_view vhost, std::string_view name,
                                                 bool operator_policy) {
  for (PolicyInfo& info : policies({std::string(vhost)}, operator_policy)) {
    if (info.name == name) return std::move(info);
  }
  return std::nullopt;
}

std::optional<ParameterInfo> ManagementFace::parameter(const std::string& component,
                                                       const std::string& vhost,
                                                       const std::string& name) {
  std::shared_lock lock(core_.registry.mutex);
  const auto found = core_.registry.parameters.find({component, vhost, name});
  if (found == core_.registry.parameters.end()) return std::nullopt;
  return found->second;
}

void ManagementFace::look_at_queue(std::string vhost, std::string queue,
                                   std::function<void(QueueLook)> answer) {
  std::shared_ptr<QueueHandle> handle;
  {
    std::shared_lock lock(core_.registry.mutex);
    auto found = core_.registry.find_vhost(vhost);
    auto entry = found ? found->find_queue(meant_queue(*found, queue)) : nullptr;
    if (entry) handle = entry->handle;
  }
  if (!handle)
    answer({});
  else
    handle->look(std::move(answer));
}

}  // namespace tarry
