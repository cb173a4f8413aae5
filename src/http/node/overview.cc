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
Json alarms_json(const OverviewInfo& info, const Caller& caller) {
  return Json{{"disk_alarm", info.disk_alarm},
              {"disk_alarm_reason", info.disk_alarm_reason},
              {"read_alarm", !info.read_alarm.empty()},
              {"read_alarm_reason", info.read_alarm},
              {"memory_alarm", info.memory_alarm},
              {"wipe", info.wipe},
              {"wipe_reason", caller.administrator() ? info.wipe_reason : ""},
              {"login_warning", caller.administrator() ? info.login_warning : ""}};
}

Json listeners_json(const Context& context, const OverviewInfo& info) {
  Json out = Json::array();
  for (const ListenerInfo& listener : info.listeners) {
    for (const std::string& address : listener.addresses) {
      out.push_back(Json{{"node", context.node},
                         {"protocol", listener.protocol},
                         {"ip_address", address},
                         {"port", listener.port}});
    }
  }
  return out;
}

/// `view`: of the broker as a whole (with what connections do), or of what the caller may see of
/// it.
Json overview_json(Context& context, const OverviewInfo& info, const HistoryBook::View& view,
                   const Caller& caller, bool whole, const StatsRange& range) {
  Json totals = totals_json(&FigureRow::in_overview, info.totals, view, range.lengths);
  totals["messages_waiting"] = messages_waiting(info.totals);
  totals["messages_waiting_details"] = details_json(view, kWaitingValue, range.lengths);
  totals["messages_planned"] = info.totals[Figure::planned] - info.in_delayed_exchanges;
  Json stats = message_stats_json(info.totals, view, range.msg_rates);
  Json out{{"product_name", "TarryMQ"},
           {"product_version", info.version},
           {"product_commit", kCommit},
           {"management_version", kCompatibleVersion},
           {"rabbitmq_version", kCompatibleVersion},
           {"erlang_version", ""},  // tools that list versions take none for a fault
           {"erlang_full_version", ""},
           {"cluster_name", cluster_name(context.monitor, info)},
           {"node", context.node},
           {"uptime", info.uptime_ms},
           {"rates_mode", "basic"},
           {"statistics_db_event_queue", 0},
           {"disable_stats", false},
           {"enable_queue_totals", false},
           {"is_op_policy_updating_enabled", true},
           {"sample_retention_policies",
            {{"global", {600, 3600, 28800, 86400}}, {"basic", {600, 3600}}, {"detailed", {600}}}},
           {"exchange_types", exchange_types_json()},
           {"object_totals",
            {{"connections", info.connections},
             {"channels", info.channels},
             {"exchanges", info.exchanges},
             {"queues", info.queues},
             {"consumers", info.consumers}}},
           {"queue_totals", std::move(totals)},
           {"listeners", listeners_json(context, info)},
           {"contexts", Json::array()},
           {"tags", Json::array()}};
  out.update(alarms_json(info, caller));
  if (whole) {
    stats.update(overview_counters_json(OverviewPart::messages, info, view, range.msg_rates));
    out.update(overview_counters_json(OverviewPart::traffic, info, view, range.data_rates));
    out["churn_rates"] = overview_counters_json(OverviewPart::churn, info, view, range.msg_rates);
  }
  out["message_stats"] = std::move(stats);
  return out;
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
    return object_response(request, [&](const Fields&) {
      return alarms_json(context.broker.node->status(), request.caller);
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
  return object_response(request, [&](const Fields&) {
    return overview_json(context, info, view, request.caller, whole, *range);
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
  Json out{{"name", request.caller.user}, {"tags", request.caller.tags}};
  if (request.caller.token) out["auth"] = "oauth";
  return Response::json(out);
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
