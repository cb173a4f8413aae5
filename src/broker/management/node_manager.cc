#include <algorithm>
#include <mutex>

#include "broker/management/managers.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/runtime/version.h"
#include "tarrymq/storage/store.h"
#include "tarrymq/storage/wipe.h"

namespace tarry {
namespace {

void count_objects(const Core& core, const Scope& scope, OverviewInfo& info) {
  RegistryReader(core).each_vhost(scope, [&](const Vhost& vhost) {
    info.exchanges += vhost.exchanges.size() + 1;
    info.queues += vhost.listed_queue_count();
  });
}

/// A deleted vhost adds its counters to Registry::past when it is empty. Both are therefore read in
/// one slice, so that no vhost is missed or counted twice.
void total_broker(const Core& core, OverviewInfo& info) {
  const Registry& registry = core.registry;
  std::vector<std::shared_ptr<const Vhost>> vhosts;
  RegistryReader reader(core);
  info.totals = *registry.past;
  vhosts.reserve(registry.vhosts->size() + registry.leaving_vhosts->size());
  for (const auto& [name, vhost] : *registry.vhosts) vhosts.push_back(vhost);
  for (const auto& [name, vhost] : *registry.leaving_vhosts) vhosts.push_back(vhost);
  for (const auto& vhost : vhosts) {
    info.in_delayed_exchanges += reader.add_totals(*vhost, info.totals);
    reader.count();
  }
}

void total_scope(const Core& core, const Scope& scope, OverviewInfo& info) {
  RegistryReader reader(core);
  reader.each_vhost(scope, [&](const Vhost& vhost) {
    info.in_delayed_exchanges += reader.add_totals(vhost, info.totals);
  });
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

class NodeManager final : public NodeOperations {
 public:
  NodeManager(Core& core, ConnectionOperations& connections)
      : core_(core), connections_(connections) {}

  WallTime now() override { return core_.clock.wall_now(); }

  TimeOfDay time_of_day() override { return time_of_day_.read(core_.clock); }

  OverviewInfo overview(const Scope& scope) override {
    const bool whole = scope.vhost.empty() && !scope.user;
    OverviewInfo info = whole ? overview_without_totals() : status();
    if (!whole) {
      count_objects(core_, scope, info);
      count_connections(connections_.list(scope), info);
    }
    whole ? total_broker(core_, info) : total_scope(core_, scope, info);
    info.consumers = info.totals[Figure::consumers];
    return info;
  }

  OverviewInfo overview_without_totals() override {
    OverviewInfo info = status();
    count_objects(core_, {}, info);
    count_connections(connections_.list({}), info);
    put_client_counters(core_.connections.totals(), info);
    return info;
  }

  OverviewInfo status() override {
    OverviewInfo info;
    info.version = kVersion;
    info.node = info.cluster_name = core_.options.node_name;
    info.uptime_ms =
        static_cast<uint64_t>((core_.clock.steady_now().ns - core_.started_at.ns) / 1'000'000);
    info.connections = core_.connections.size();
    info.connections_opened = core_.connections_opened.load(std::memory_order_relaxed);
    info.connection_moves = core_.connections.moves.load(std::memory_order_relaxed);
    info.connections_closed = core_.connections_closed.load(std::memory_order_relaxed);
    info.queues_created = core_.queues_created.load(std::memory_order_relaxed);
    info.queues_declared =
        info.queues_created + core_.queues_redeclared.load(std::memory_order_relaxed);
    info.queues_deleted = core_.queues_deleted.load(std::memory_order_relaxed);
    info.now_ms = core_.clock.wall_now().floor_ms();
    info.disk_alarm_reason = core_.store.disk_alarm_reason();
    info.login_warning = core_.open_logins.warning();
    info.read_alarm = core_.store.read_alarm();
    WipeStatus wipe = wipe_status(core_.store);
    info.wipe = wipe.state;
    info.wipe_reason = std::move(wipe.reason);
    info.disk_alarm = core_.store.disk_alarm();
    info.memory_alarm = std::ranges::count(core_.connections.alarms(), "memory") > 0;
    std::lock_guard lock(mutex_);
    info.listeners = listeners_;
    info.facts = facts_;
    return info;
  }

  void set_listeners(std::vector<ListenerInfo> listeners) override {
    std::lock_guard lock(mutex_);
    listeners_ = std::move(listeners);
  }

  void set_facts(NodeFacts facts) override {
    std::lock_guard lock(mutex_);
    facts_ = std::move(facts);
  }

 private:
  Core& core_;
  ConnectionOperations& connections_;
  TimeOfDayMeter time_of_day_;
  std::mutex mutex_;  // guards what follows
  std::vector<ListenerInfo> listeners_;
  NodeFacts facts_;
};

}  // namespace

std::shared_ptr<NodeOperations> make_node_manager(Core& core, ConnectionOperations& connections) {
  return std::make_shared<NodeManager>(core, connections);
}

}  // namespace tarry
