// This node and the other members of its cluster.
#include <unistd.h>

#include <thread>

#include "http/api/common.h"
#include "http/json/cluster_view.h"
#include "http/json/exchange_types.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/monitor/node_figures.h"

namespace tarry::http {
namespace {

Json enabled(std::initializer_list<const char*> names) {
  Json out = Json::array();
  for (const char* name : names)
    out.push_back(Json{{"name", name}, {"description", ""}, {"enabled", true}});
  return out;
}

Json applications_json(const std::string& version) {
  return Json::array({{{"name", "tarrymq"}, {"description", "TarryMQ"}, {"version", version}}});
}

Json node_json(Context& context, const StatsRange& range) {
  const OverviewInfo info = context.broker.node->overview({});
  const NodeFigures f = node_figures(context.monitor);
  const auto view =
      context.monitor.history.look(kNodeThing, node_values(context.monitor), stats_now());
  const auto all = context.monitor.history.look(kOverviewThing, overview_values(info), stats_now());
  Json out{
      {"name", context.node},
      {"type", "disc"},
      {"running", true},
      {"uptime", info.uptime_ms},
      {"os_pid", std::to_string(getpid())},
      {"processors", std::thread::hardware_concurrency()},
      {"mem_used", f.memory_bytes},
      {"mem_limit", f.memory_limit},
      {"mem_alarm", info.memory_alarm},
      {"mem_calculation_strategy", "rss"},
      {"disk_free", f.disk_free},
      {"disk_free_limit", info.facts.disk_free_min_bytes},
      {"disk_free_alarm", info.disk_alarm},
      {"disk_total", f.disk_total},
      {"fd_used", f.descriptors},
      {"fd_total", f.descriptors_max},
      {"sockets_used", f.connections},
      {"sockets_total", f.descriptors_max},
      {"proc_used", 1},
      {"proc_total", 1048576},
      {"run_queue", 0},
      {"cpu_user_time", f.cpu_user_ms},
      {"cpu_system_time", f.cpu_system_ms},
      {"rates_mode", "basic"},
      {"being_drained",
       context.process != nullptr && context.process->drain().phase != DrainState::Phase::none},
      {"db_dir", info.facts.data_dir},
      {"config_files",
       info.facts.config_file.empty() ? Json::array() : Json::array({info.facts.config_file})},
      {"log_files", Json::array({info.facts.log_file.empty() ? "stderr" : info.facts.log_file})},
      {"net_ticktime", 60},
      {"partitions", Json::array()},
      {"cluster_links", Json::array()},
      {"applications", applications_json(info.version)},
      {"auth_mechanisms", enabled({"PLAIN", "AMQPLAIN"})},
      {"exchange_types", exchange_types_json()},
      {"contexts", Json::array()},
      {"enabled_plugins", Json::array({"rabbitmq_management"})}};
  if (context.cluster != nullptr)
    out.update(Json{{"role", "leader"}, {"in_sync", true}, {"has_figures", true}});
  out["mem_used_details"] = details_json(view, kMemUsed, range.node_stats);
  out["fd_used_details"] = details_json(view, kFdUsed, range.node_stats);
  out["sockets_used_details"] = details_json(view, kSocketsUsed, range.node_stats);
  out["disk_free_details"] = details_json(view, kDiskFree, range.node_stats);
  out["cpu_time_ms_details"] = details_json(view, kCpuMs, range.node_stats);
  const Json churn = overview_counters_json(OverviewPart::churn, info, all, range.node_stats);
  for (const auto& [key, value] : churn.items())
    if (key.ends_with("_details") && key != "queue_created_details") out[key] = value;
  return out;
}

/// What is known of where the memory goes: messages in queues' tails, and the rest. RabbitMQ's
/// other parts are there with 0: its tools take an answer without them for none.
Json memory_json(Context& context) {
  const NodeFigures figures = node_figures(context.monitor);
  const uint64_t total = figures.memory_bytes;
  const uint64_t queues =
      std::min(total, context.broker.node->overview({}).totals[Figure::memory_bytes]);
  Json parts{{"strategy", "rss"},
             {"total", {{"rss", figures.resident_bytes}, {"allocated", total}, {"erlang", 0}}},
             {"queue_procs", queues},
             {"other_system", total - queues}};
  for (const char* part : {"allocated_unused",
                           "atom",
                           "binary",
                           "code",
                           "connection_channels",
                           "connection_other",
                           "connection_readers",
                           "connection_writers",
                           "metadata_store",
                           "metadata_store_ets",
                           "metrics",
                           "mgmt_db",
                           "mnesia",
                           "msg_index",
                           "other_ets",
                           "other_proc",
                           "plugins",
                           "quorum_ets",
                           "quorum_queue_dlx_procs",
                           "quorum_queue_procs",
                           "reserved_unallocated",
                           "stream_queue_coordinator_procs",
                           "stream_queue_procs",
                           "stream_queue_replica_reader_procs"}) {
    parts[part] = 0;
  }
  return Json{{"memory", std::move(parts)}};
}

/// A follower runs no broker, so the measurements of one are left out, as RabbitMQ leaves them out
/// for a node that is down. rabbitmqadmin refuses a list without the numbers that are 0 here.
Json follower_json(const ClusterMember& member) {
  Json out{{"name", api_node_name(member.name)},
           {"type", "disc"},
           {"running", member.running},
           {"role", role_name(member.role)},
           {"in_sync", member.in_sync},
           {"has_figures", false},
           {"being_drained", false},
           {"mem_alarm", false},
           {"disk_free_alarm", member.disk_alarm},
           {"os_pid", "0"},
           {"rates_mode", "none"},
           {"partitions", Json::array()},
           {"cluster_links", Json::array()},
           {"contexts", Json::array()},
           {"applications", applications_json(member.version)},
           {"enabled_plugins", Json::array({"rabbitmq_management"})}};
  for (const char* unknown : {"uptime", "processors", "run_queue", "fd_total", "sockets_total",
                              "proc_total", "mem_limit", "disk_free_limit"}) {
    out[unknown] = 0;
  }
  return out;
}

/// The node that answers comes first, because many scripts read only the first of the list.
Response list_nodes(Context& context, const Request& request) {
  const auto range = StatsRange::parse(request);
  if (!range) return Response::bad_request(range.error());
  std::vector<Json> nodes;
  nodes.push_back(node_json(context, *range));
  const ClusterStatus status =
      context.cluster == nullptr ? ClusterStatus{} : context.cluster->status();
  for (const ClusterMember& member : status.members) {
    if (member.name != status.node) nodes.push_back(follower_json(member));
    }
    return list_response(request, nodes);
}

struct NamedNode {
  bool is_this_node = false;
  std::optional<ClusterMember> follower{};
};

/// Checks that were written for RabbitMQ put "rabbit@" before a host's name. Without a cluster
/// there is only one node that they can mean.
NamedNode named_node(const Context& context, const std::string& name) {
  if (context.cluster == nullptr) return {name == context.node || name.starts_with("rabbit@")};
  const ClusterStatus status = context.cluster->status();
  if (member_name(name) == status.node) return {true};
  const ClusterMember* member = find_member(status, name);
  return member == nullptr ? NamedNode{} : NamedNode{false, *member};
}

Response get_node(Context& context, const Request& request) {
  const NamedNode node = named_node(context, request.capture(0));
  if (!node.is_this_node && !node.follower) return Response::not_found();
  return stats_response(request, [&](const Fields&, const StatsRange& range) {
    return node.follower ? follower_json(*node.follower) : node_json(context, range);
  });
}

Response get_node_memory(Context& context, const Request& request) {
  const NamedNode node = named_node(context, request.capture(0));
  // Collectors ask this of every listed node, and expect an object or nothing.
  if (node.follower) return Response::json(Json{{"memory", nullptr}});
  return node.is_this_node ? Response::json(memory_json(context)) : Response::not_found();
}

}  // namespace

bool is_known_node(const Context& context, const std::string& name) {
  if (name == context.node) return true;
  return context.cluster != nullptr && name == api_node_name(member_name(name)) &&
         named_node(context, name).follower.has_value();
}

void add_node_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker", Access::monitoring};
  add(kGet, "/api/nodes", list_nodes, "Lists the nodes, first the one that serves clients")
      .on(Work::survey)
      .query({kStats, "columns"});
  add(kGet, "/api/nodes/{name}", get_node, "Shows a node")
      .on(Work::survey)
      .query({kStats, "columns"});
  add(kGet, "/api/nodes/{name}/memory", get_node_memory, "Shows what uses the node's memory")
      .on(Work::survey);
}

}  // namespace tarry::http
