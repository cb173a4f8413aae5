// The broker as a whole and its vhosts, with the totals of their queues.
#include "broker/management/management_face.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

size_t listed_queue_count(const Vhost& vhost) {
  return vhost.queues.size() - vhost.abandoned_queues;
}

void count_objects(const Core& core, const Scope& scope, OverviewInfo& info) {
  RegistryReader(core).each_vhost(scope, [&](const Vhost& vhost) {
    info.exchanges += vhost.exchanges.size() + 1;
    info.queues += listed_queue_count(vhost);
  });
}

/// A deleted vhost adds its counters to Registry::past when it is empty. Both are therefore read in
/// one slice, so that no vhost is missed or counted twice.
QueueNumbers totals_of_broker(const Core& core) {
  const Registry& registry = core.registry;
  std::vector<std::shared_ptr<const Vhost>> vhosts;
  RegistryReader reader(core);
  QueueNumbers totals = registry.past;
  vhosts.reserve(registry.vhosts.size() + registry.leaving_vhosts.size());
  for (const auto& [name, vhost] : registry.vhosts) vhosts.push_back(vhost);
  for (const auto& [name, vhost] : registry.leaving_vhosts) vhosts.push_back(vhost);
  for (const auto& vhost : vhosts) {
    reader.add_totals(*vhost, totals);
    reader.count();
  }
  return totals;
}

QueueNumbers totals_of_scope(const Core& core, const Scope& scope) {
  QueueNumbers totals;
  RegistryReader reader(core);
  reader.each_vhost(scope, [&](const Vhost& vhost) { reader.add_totals(vhost, totals); });
  return totals;
}

void count_connections(const std::vector<std::shared_ptr<const ConnectionFigures>>& connections,
                       OverviewInfo& info) {
  info.connections = connections.size();
  for (const auto& connection : connections)
    info.channels += connection->channel_count.load(std::memory_order_relaxed);
}

void put_client_counters(const ConnectionTotals& totals, OverviewInfo& info) {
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
}

std::vector<VhostInfo> list_vhosts(const Core& core, const Scope& scope, bool with_totals) {
  return gather<VhostInfo>(core, [&](RegistryReader& reader, std::vector<VhostInfo>& out) {
    reader.each_vhost(scope, [&](const Vhost& vhost) {
      VhostInfo info = vhost.about;
      info.name = vhost.name;
      info.totals = {};
      info.queues = listed_queue_count(vhost);
      if (with_totals) reader.add_totals(vhost, info.totals);
      out.push_back(std::move(info));
    });
  });
}

}  // namespace

OverviewInfo ManagementFace::node_overview() {
  OverviewInfo info;
  info.version = TARRYMQ_VERSION;
  info.node = info.cluster_name = core_.options.node_name;
  info.uptime_ms =
      static_cast<uint64_t>((core_.clock.steady_now().ns - core_.started_at.ns) / 1'000'000);
  info.connections = core_.connections.size();
  info.connections_opened = core_.connections_opened.load(std::memory_order_relaxed);
  info.connections_closed = core_.connections_closed.load(std::memory_order_relaxed);
  info.queues_created = core_.queues_created.load(std::memory_order_relaxed);
  info.queues_declared =
      info.queues_created + core_.queues_redeclared.load(std::memory_order_relaxed);
  info.queues_deleted = core_.queues_deleted.load(std::memory_order_relaxed);
  info.now_ms = core_.clock.wall_now().floor_ms();
  info.disk_alarm_reason = core_.store.disk_alarm_reason();
  info.login_warning = core_.open_logins.warning();
  info.read_alarm = core_.store.read_alarm();
  info.disk_alarm = core_.store.disk_alarm();
  for (const std::string& alarm : core_.connections.alarms())
    info.memory_alarm = info.memory_alarm || alarm == "memory";
  std::lock_guard lock(core_.listeners_mutex);
  info.listeners = core_.listeners;
  info.facts = core_.facts;
  return info;
}

OverviewInfo ManagementFace::overview_without_totals() {
  OverviewInfo info = node_overview();
  count_objects(core_, {}, info);
  count_connections(connections({}), info);
  put_client_counters(core_.connections.totals(), info);
  return info;
}

OverviewInfo ManagementFace::overview(const Scope& scope) {
  const bool whole = scope.vhost.empty() && !scope.user;
  OverviewInfo info = whole ? overview_without_totals() : node_overview();
  if (!whole) {
    count_objects(core_, scope, info);
    count_connections(connections(scope), info);
  }
  info.totals = whole ? totals_of_broker(core_) : totals_of_scope(core_, scope);
  info.consumers = info.totals[Figure::consumers];
  return info;
}

std::vector<VhostInfo> ManagementFace::vhosts(const Scope& scope) {
  return list_vhosts(core_, scope, true);
}

std::vector<VhostInfo> ManagementFace::vhosts_without_totals(const Scope& scope) {
  return list_vhosts(core_, scope, false);
}

WallTime ManagementFace::now() { return core_.clock.wall_now(); }
TimeOfDay ManagementFace::time_of_day() { return time_of_day_.read(core_.clock); }

void ManagementFace::set_listeners(std::vector<ListenerInfo> listeners) {
  std::lock_guard lock(core_.listeners_mutex);
  core_.listeners = std::move(listeners);
}

void ManagementFace::set_node_facts(NodeFacts facts) {
  std::lock_guard lock(core_.listeners_mutex);
  core_.facts = std::move(facts);
}

}  // namespace tarry
