// Virtual hosts.
#include "tarrymq/broker/management/vhosts.h"

#include "http/api/common.h"
#include "http/json/cluster_view.h"
#include "http/json/queue_json.h"
#include "tarrymq/broker/json_objects.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/policies.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/broker/management/schedules.h"
#include "tarrymq/monitor/samples.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

Json vhost_states_json(const Context& context) {
  Json states{{context.node, "running"}};
  if (context.cluster == nullptr) return states;
  const ClusterStatus status = context.cluster->status();
  for (const ClusterMember& member : status.members)
    states[api_node_name(member.name)] = member.running ? "running" : "nodedown";
  return states;
}

void put_vhost_fields(JsonWriter& out, Context& context, const VhostInfo& vhost,
                      const StatsRange& range) {
  Json given = to_json(vhost);
  if (vhost.default_queue_type.empty())
    given["default_queue_type"] = given["metadata"]["default_queue_type"] = "classic";
  given["protected_from_deletion"] = vhost.protected_from_deletion;
  put_fields(out, given);
  out.put("tracing", vhost.tracing);
  out.lazy("cluster_state", [&] { return vhost_states_json(context); });
  out.put("queues", vhost.queues);
  const auto values = queue_values(vhost.totals);
  const auto view = context.monitor.history.look(vhost_thing(vhost.name), values, stats_now());
  put_totals(out, &FigureRow::details, vhost.totals, view, range.lengths);
  out.object("message_stats", [&] { put_message_stats(out, vhost.totals, view, range.msg_rates); });
}

void put_vhost(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  // What the body leaves out stays as it is.
  VhostInfo info = find_vhost(context, request->capture(0)).value_or(VhostInfo());
  info.name = request->capture(0);
  // RabbitMQ also takes the older spelling without underscores.
  if (const auto type = reader.optional_text("defaultqueuetype"))
    info.default_queue_type = *type == "undefined" ? "" : *type;
  info = read_vhost(reader).applied_to(std::move(info));
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  if (request->caller.token)  // Only its scopes give it rights.
    return context.broker.vhosts->put(std::move(info), created_or_updated(responder));
  // Who makes a vhost may use it, as providers expect: their next call declares something there.
  PermissionInfo all{login_of(*request).user, info.name, ".*", ".*", ".*"};
  context.broker.vhosts->put(
      std::move(info), [&context, responder, all = std::move(all)](Result<bool, PeerError> result) {
        if (!result || !*result) return created_or_updated(responder)(std::move(result));
        context.broker.permissions->put(
            all, answer_by(responder, [](bool) { return Response::created(); }));
      });
}

void set_protection(Context& context, std::shared_ptr<Request> request, Responder responder,
                    bool on) {
  auto info = find_vhost(context, request->capture(0));
  if (!info) return responder.send(Response::not_found());
  info->protected_from_deletion = on;
  context.broker.vhosts->put(std::move(*info), no_content(responder));
}

Result<Listing, Response> list_vhosts(Context& context, const Request& request) {
  const auto range = StatsRange::parse(request);
  if (!range) return Response::bad_request(range.error());
  const auto query = ListQuery::parse(request);
  if (!query) return Response::bad_request(query.error());
  const Scope scope = VhostFilter::for_totals(context, request.caller).scope("");
  // Every page of the web interface asks for the names, and that should not visit every queue.
  const auto is_cheap = [](const std::string& key) {
    return key == "name" || key == "has_permissions";
  };
  if (!query->columns.empty() && std::ranges::all_of(query->columns, is_cheap) &&
      (query->sort.empty() || query->sort == "name")) {
    const auto render = [&context, login = login_of(request.caller)](JsonWriter& out,
                                                                     const VhostInfo& one) {
      out.put("name", one.name);
      out.lazy("has_permissions",
               [&] { return context.broker.permissions->may_access(login, one.name); });
    };
    return listing_of(context.broker.vhosts->list_without_totals(scope), &VhostInfo::name, render);
  }
  return listing_of(context.broker.vhosts->list(scope), &VhostInfo::name,
                    [&context, wanted = *range](JsonWriter& out, const VhostInfo& one) {
                      put_vhost_fields(out, context, one, wanted);
                    });
}

Response get_vhost(Context& context, const Request& request) {
  const auto range = StatsRange::parse(request);
  if (!range) return Response::bad_request(range.error());
  if (request.capture(0).empty()) return Response::not_found();
  const std::vector<VhostInfo> found = context.broker.vhosts->list({request.capture(0)});
  if (found.empty()) return Response::not_found();
  return object_response(
      request, [&](JsonWriter& out) { put_vhost_fields(out, context, found.front(), *range); });
}

void report_lost_messages(Context& context, const VhostInfo& vhost, Report& report) {
  const QueueNumbers& totals = vhost.totals;
  const std::pair<uint64_t, const char*> parts[] = {
      {totals[Figure::ready], "ready"},
      {totals[Figure::unacked], "unacknowledged"},
      {messages_waiting(totals), "waiting for a retry"},
      {totals[Figure::planned], "planned"},
      {totals[Figure::dead_lettering], "being dead-lettered"},
      {totals[Figure::stream_messages], "in streams"},
      {context.broker.vhosts->messages_in_trash(vhost.name) + totals[Figure::trash_pending],
       "in the trash"}};
  std::string list;
  for (const auto& [count, words] : parts) {
    if (count > 0) add_listed(list, counted(count, words, words));
    report.messages += count;
  }
  report.messages_lost = report.messages;
  if (report.messages == 0) return;
  report.warnings.push_back(counted(report.messages, "message", "messages") +
                            " will be lost for good: " + list + ".");
}

/// Leaves out the transient queues, which come and go with their clients.
Json lasting_content(Context& context, const std::string& name) {
  const Management& broker = context.broker;
  uint64_t queues = 0;
  broker.queues->each({name}, [&queues](const QueueSummary& queue) {
    if (queue.durable && !queue.exclusive && !queue.internal) queues += stable_hash(queue.name);
  });
  return Json::array(
      {queues, broker.policies->list({name}, false).size(),
       broker.policies->list({name}, true).size(), broker.retry_rules->list(name).size(),
       std::ranges::count(broker.exchanges->list({name}), true, &ExchangeInfo::durable)});
}

Response try_vhost_deletion(Context& context, const std::string& name, Report& report) {
  const auto found = name.empty() ? std::vector<VhostInfo>() : context.broker.vhosts->list({name});
  if (found.empty()) return Response::not_found("no vhost '" + name + "'");
  if (found.front().protected_from_deletion)
    return error_response(PeerError::soft(412, "vhost '" + name + "' is protected from deletion"));
  report_lost_messages(context, found.front(), report);
  const auto links = std::ranges::count_if(context.broker.parameters->list(), [&](const auto& one) {
    return one.link && one.vhost == name;
  });
  const size_t schedules = context.broker.schedules->list({name}, 0).size();
  std::string content = counted(found.front().queues, "queue", "queues");
  if (links > 0) add_listed(content, counted(static_cast<uint64_t>(links), "link", "links"));
  if (schedules > 0) add_listed(content, counted(schedules, "schedule", "schedules"));
  report.notes.push_back("This also deletes " + content +
                         ", and its exchanges, policies, rules and permissions. It cannot be "
                         "undone.");
  report.facts = Json::array({lasting_content(context, name), links, schedules});
  if (const size_t count = context.broker.connections->list({name}).size(); count > 0)
    report.warnings.push_back(counted(count, "connection", "connections") + " will be closed.");
  return Response::no_content();
}

void delete_vhost(Context& context, std::shared_ptr<Request> request, Responder responder) {
  if (request->audit.is_dry_run)
    return responder.send(try_vhost_deletion(context, request->capture(0), request->report));
  context.broker.vhosts->remove(request->capture(0), [deleted = context.monitor.vhost_deleted,
                                                      request, responder](const auto& result) {
    if (result && deleted) deleted(request->capture(0));
    no_content(responder)(result);
  });
}

Response start_vhost(Context& context, const Request& request) {
  const bool known =
      vhost_exists(context, request.capture(0)) && is_known_node(context, request.capture(1));
  return known ? Response::no_content() : Response::not_found();
}

}  // namespace

void add_vhost_routes(Router& router, Context& context) {
  const Routes add{router, context, "Vhosts", Access::administrator};
  const char *one = "/api/vhosts/{vhost}", *protection = "/api/vhosts/{vhost}/deletion/protection";
  const char* values = "description tags default_queue_type protected_from_deletion tracing";
  const Audit audit{"vhost", nullptr, "the vhost", one, "", values};
  const Audit protects{"vhost", "change", "the protection from deletion", one,
                       "/protected_from_deletion"};
  add.list("/api/vhosts", list_vhosts, "Lists vhosts").needs(Access::management).query({kStats});
  add(kGet, one, get_vhost, "Shows a vhost").on(Work::survey).query({kStats, "columns"});
  add(kPut, one, put_vhost, "Creates or updates a vhost; its creator gets full permissions",
      "201 204")
      .body({"description default_queue_type",
             {"tags", Field::words},
             {"protected_from_deletion tracing", Field::flag}})
      .audit(audit)
      .says({"the vhost {vhost}"});
  add(kDelete, one, delete_vhost, "Deletes a vhost and all in it", "204 412")
      .on(Work::survey)
      .audit(audit)
      .says({"the vhost {vhost}"})
      .dry_run(DryRun::checked);
  add(kPost, protection, bound(set_protection, true), "Protects it from deletion")
      .audit(protects)
      .says({"the vhost {vhost} from deletion", "protect", "Protected"});
  add(kDelete, protection, bound(set_protection, false), "Ends the protection")
      .audit(protects)
      .says({"the protection of the vhost {vhost}", "end", "Ended"});
  add(kPost, "/api/vhosts/{vhost}/start/{node}", start_vhost, "Does nothing; vhosts always run")
      .unaudited();
}

}  // namespace tarry::http
