// The broker as a whole.
#include "http/api/common.h"
#include "http/json/exchange_types.h"
#include "http/json/queue_json.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/oauth/grant.h"
#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/version.h"

namespace tarry::http {
namespace {

/// Every page of the web interface polls the alarms, and that should not visit every queue.
bool wants_only_alarms(const Request& request) {
  const auto query = ListQuery::parse(request);
  return query && !query->columns.empty() &&
         std::ranges::all_of(query->columns, [](const std::string& column) {
           return column.ends_with("_alarm") || column.ends_with("_alarm_reason") ||
                  column == "login_warning" || column.starts_with("wipe");
         });
}

/// Only administrators learn of an open login, because any other user could use it to become one.
void put_alarms(JsonWriter& out, const OverviewInfo& info, const Caller& caller) {
  out.put("disk_alarm", info.disk_alarm);
  out.put("disk_alarm_reason", info.disk_alarm_reason);
  out.put("read_alarm", !info.read_alarm.empty());
  out.put("read_alarm_reason", info.read_alarm);
  out.put("memory_alarm", info.memory_alarm);
  out.put("wipe", info.wipe);
  out.put("wipe_reason", caller.administrator() ? info.wipe_reason : "");
  out.put("login_warning", caller.administrator() ? info.login_warning : "");
}

void write_listeners(JsonWriter& out, const Context& context, const OverviewInfo& info) {
  for (const ListenerInfo& listener : info.listeners) {
    for (const std::string& address : listener.addresses) {
      out.object([&] {
        out.put("node", context.node);
        out.put("protocol", listener.protocol);
        out.put("ip_address", address);
        out.put("port", listener.port);
      });
    }
  }
}

const Json& fixed_overview() {
  static const Json kFields{
      {"product_name", "TarryMQ"},
      {"product_commit", kCommit},
      {"management_version", kCompatibleVersion},
      {"rabbitmq_version", kCompatibleVersion},
      {"erlang_version", ""},  // tools that list versions take none for a fault
      {"erlang_full_version", ""},
      {"rates_mode", "basic"},
      {"statistics_db_event_queue", 0},
      {"disable_stats", false},
      {"enable_queue_totals", false},
      {"is_op_policy_updating_enabled", true},
      {"sample_retention_policies",
       {{"global", {600, 3600, 28800, 86400}}, {"basic", {600, 3600}}, {"detailed", {600}}}},
      {"exchange_types", exchange_types_json()},
      {"contexts", Json::array()},
      {"tags", Json::array()}};
  return kFields;
}

/// `view`: of the broker as a whole (with what connections do), or of what the caller may see of
/// it.
void put_overview(JsonWriter& out, Context& context, const OverviewInfo& info,
                  const HistoryBook::View& view, bool whole, const StatsRange& range) {
  put_fields(out, fixed_overview());
  out.put("product_version", info.version);
  out.lazy("cluster_name", [&] { return cluster_name(context.monitor, info); });
  out.put("node", context.node);
  out.put("uptime", info.uptime_ms);
  out.array("listeners", [&] { write_listeners(out, context, info); });
  out.object("object_totals", [&] {
    out.put("connections", info.connections);
    out.put("channels", info.channels);
    out.put("exchanges", info.exchanges);
    out.put("queues", info.queues);
    out.put("consumers", info.consumers);
  });
  out.object("queue_totals", [&] {
    QueueNumbers totals = info.totals;
    totals.set(Figure::planned, totals[Figure::planned] - info.in_delayed_exchanges);
    put_totals(out, &FigureRow::in_overview, totals, view, range.lengths);
    out.put("messages_waiting", messages_waiting(info.totals));
    put_details(out, "messages_waiting", view, kWaitingValue, range.lengths);
  });
  out.object("message_stats", [&] {
    put_message_stats(out, info.totals, view, range.msg_rates);
    if (whole) put_overview_counters(out, OverviewPart::messages, info, view, range.msg_rates);
  });
  if (!whole) return;
  put_overview_counters(out, OverviewPart::traffic, info, view, range.data_rates);
  out.object("churn_rates",
             [&] { put_overview_counters(out, OverviewPart::churn, info, view, range.msg_rates); });
}

/// Tokens with one name may see different vhosts.
std::string view_of(const Caller& caller) {
  if (!caller.token) return caller.user;
  std::string vhosts;
  for (const auto& permission : caller.token->permissions) vhosts += permission.vhost.text() + "/";
  return caller.user + '\0' + caller.token->subject + '\0' +
         std::to_string(std::hash<std::string>()(vhosts));
}

Response get_overview(Context& context, const Request& request) {
  const std::string& vhost = request.scope_vhost;
  if (wants_only_alarms(request)) {
    return object_response(request, [&](JsonWriter& out) {
      put_alarms(out, context.broker.node->status(), request.caller);
    });
  }
  // A user without the tag monitoring sees only the user's own vhosts and connections.
  const OverviewInfo info =
      context.broker.node->overview(VhostFilter::for_totals(context, request.caller).scope(vhost));
  const auto range = StatsRange::parse(request);
  if (!range) return Response::bad_request(range.error());
  // A tenant's sums are his own: rates are kept for each view apart.
  const bool whole = request.caller.monitoring() && vhost.empty();
  const std::string thing = whole            ? kOverviewThing
                            : !vhost.empty() ? vhost_thing(vhost)
                                             : tenant_thing(view_of(request.caller));
  const auto all = overview_values(info);
  const auto values = std::span(all).first(whole ? all.size() : kQueueValues);
  const auto view = context.monitor.history.look(thing, values, stats_now());
  return object_response(request, [&](JsonWriter& out) {
    put_overview(out, context, info, view, whole, *range);
    put_alarms(out, info, request.caller);
  });
}

void put_cluster_name(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  const std::string name = reader.required_text("name");
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.parameters->put({"", "", kClusterNameParameter, Json(name).dump()},
                                 no_content(responder));
}

Response get_cluster_name(Context& context, const Request&) {
  static const std::string kProcessId = random_name(16);
  Response response =
      Response::json(Json{{"name", cluster_name(context.monitor, context.broker.node->status())}});
  // The body stays one that PUT takes.
  response.headers.emplace_back("X-Tarry-Cluster-Id", context.cluster == nullptr
                                                          ? kProcessId
                                                          : context.cluster->status().cluster_id);
  return response;
}

Response who_am_i(Context&, const Request& request) {
  return object_response(request, [&](JsonWriter& out) {
    out.put("name", request.caller.user);
    out.put("tags", request.caller.tags);
    if (request.caller.token) out.put("auth", "oauth");
  });
}

}  // namespace

void add_overview_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker"};
  const char* name = "/api/cluster-name";
  add(kGet, "/api/overview", in_vhost(get_overview, SeesAll::monitoring),
      "Shows versions, totals, rates and listeners")
      .on(Work::survey)
      .query({kStats, "columns"});
  add(kGet, "/api/whoami", who_am_i, "Shows the current user's name and tags");
  add(kGet, name, get_cluster_name, "Shows the broker's name");
  add(kPut, name, put_cluster_name, "Sets the broker's name")
      .needs(Access::administrator)
      .body({{"name", Field::text, kRequired}})
      .audit({"node", "change", "the broker's name", name, "/name"});
}

}  // namespace tarry::http
