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

const Json& fixed_node() {
  static const Json kFields{{"type", "disc"},
                            {"running", true},
                            {"os_pid", std::to_string(getpid())},
                            {"processors", std::thread::hardware_concurrency()},
                            {"mem_calculation_strategy", "rss"},
                            {"proc_used", 1},
                            {"proc_total", 1048576},
                            {"run_queue", 0},
                            {"rates_mode", "basic"},
                            {"net_ticktime", 60},
                            {"partitions", Json::array()},
                            {"cluster_links", Json::array()},
                            {"auth_mechanisms", enabled({"PLAIN", "AMQPLAIN"})},
                            {"exchange_types", exchange_types_json()},
                            {"contexts", Json::array()},
                            {"enabled_plugins", Json::array({"rabbitmq_management"})}};
  return kFields;
}

void put_node(JsonWriter& out, Context& context, const StatsRange& range) {
  const OverviewInfo info = context.broker.node->overview({});
  const NodeFigures f = node_figures(context.monitor);
  const auto view = context.monitor.history.look(kNodeThing, node_values(f), stats_now());
  const auto all = context.monitor.history.look(kOverviewThing, overview_values(info), stats_now());
  out.put("name", context.node);
  put_fields(out, fixed_node());
  out.put("uptime", info.uptime_ms);
  out.put("mem_used", f.memory_bytes);
  out.put("mem_limit", f.memory_limit);
  out.put("mem_alarm", info.memory_alarm);
  out.put("disk_free", f.disk_free);
  out.put("disk_free_limit", info.facts.disk_free_min_bytes);
  out.put("disk_free_alarm", info.disk_alarm);
  out.put("disk_total", f.disk_total);
  out.put("fd_used", f.descriptors);
  out.put("fd_total", f.descriptors_max);
  out.put("sockets_used", f.connections);
  out.put("sockets_total", f.descriptors_max);
  out.put("cpu_user_time", f.cpu_user_ms);
  out.put("cpu_system_time", f.cpu_system_ms);
  out.put("being_drained",
          context.process != nullptr && context.process->drain().phase != DrainState::Phase::none);
  out.put("db_dir", info.facts.data_dir);
  out.put("config_files",
          std::span(&info.facts.config_file, info.facts.config_file.empty() ? 0 : 1));
  out.put("log_files", std::array{info.facts.log_file.empty() ? "stderr" : info.facts.log_file});
  out.put("applications", applications_json(info.version));
  if (context.cluster != nullptr)
    put_fields(out, Json{{"role", "leader"}, {"in_sync", true}, {"has_figures", true}});
  put_details(out, "mem_used", view, kMemUsed, range.node_stats);
  put_details(out, "fd_used", view, kFdUsed, range.node_stats);
  put_details(out, "sockets_used", view, kSocketsUsed, range.node_stats);
  put_details(out, "disk_free", view, kDiskFree, range.node_stats);
  put_details(out, "cpu_time_ms", view, kCpuMs, range.node_stats);
  for (size_t i = 0; i < std::size(kOverviewCounters); ++i) {
    const auto& counter = kOverviewCounters[i];
    if (counter.part == OverviewPart::churn && counter.count != &OverviewInfo::queues_created)
      put_details(out, counter.name, all, kQueueValues + i, range.node_stats);
  }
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
Result<Listing, Response> list_nodes(Context& context, const Request& request) {
  const auto range = StatsRange::parse(request);
  if (!range) return Response::bad_request(range.error());
  using Node = std::pair<std::string, Json>;  // the name, and the fields of a follower
  std::vector<Node> nodes{{context.node, nullptr}};
  const ClusterStatus status =
      context.cluster == nullptr ? ClusterStatus{} : context.cluster->status();
  for (const ClusterMember& member : status.members) {
    if (member.name != status.node)
      nodes.emplace_back(api_node_name(member.name), follower_json(member));
  }
  return listing_of(std::move(nodes), &Node::first,
                    [&context, wanted = *range](JsonWriter& out, const Node& node) {
                      node.second.is_null() ? put_node(out, context, wanted)
                                            : put_fields(out, node.second);
                    });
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
  return stats_response(request, [&](JsonWriter& out, const StatsRange& range) {
    node.follower ? put_fields(out, follower_json(*node.follower)) : put_node(out, context, range);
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
