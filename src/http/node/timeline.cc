// Lists who changed what, alone or in one order with the incidents.
#include <fmt/core.h>

#include <sstream>

#include "http/api/common.h"
#include "http/json/filter_json.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/permissions.h"

namespace tarry::http {
namespace {

/// Reads the filter that the audit and the timeline share. `others` are the route's own
/// parameters.
Result<AuditQuery, Response> read_audit_query(Context& context, const Request& request,
                                              const std::vector<std::string>& others) {
  AuditQuery query;
  const std::map<std::string, std::string*> texts{{"vhost", &query.vhost},
                                                  {"kind", &query.kind},
                                                  {"name", &query.name},
                                                  {"user", &query.user},
                                                  {"action", &query.action}};
  for (const auto& [key, value] : request.query) {
    if (const auto known = texts.find(key); known != texts.end()) {
      *known->second = value;
    } else if (key != "limit" && key != "since" && key != "until" &&
               std::ranges::count(others, key) == 0) {
      std::string expected = "vhost, kind, name, user, action, since, until, limit";
      for (const std::string& other : others)
        expected += (other == others.back() ? " or " : ", ") + other;
      return Response::bad_request(
          ("unknown query parameter '" + key + "': expected ").append(expected));
    }
  }
  const auto limit = query_integer(request, "limit", query.limit, 1, 500);
  const auto before = query_integer(request, "before", query.before, 0, UINT64_MAX);
  if (!limit || !before) return Response::bad_request(!limit ? limit.error() : before.error());
  std::string error;
  if (!query_instant(context, request, "since", Towards::past, query.since_ms, error) ||
      !query_instant(context, request, "until", Towards::past, query.until_ms, error))
    return Response::bad_request(error);
  if (query.until_ms && query.since_ms > query.until_ms)
    return Response::bad_request("'since' must not be later than 'until'");
  query.limit = *limit;
  query.before = *before;
  if (!request.caller.administrator()) query.reader = login_of(request.caller);
  return query;
}

Response list_audit(Context& context, const Request& request) {
  auto query = read_audit_query(context, request, {"before"});
  if (!query) return query.error();
  const size_t limit = query->limit++;  // The extra entry shows whether there is another page.
  Json::array_t items;
  if (context.broker.audit) items = context.broker.audit->list(*query);
  Json next;
  if (items.size() > limit) {
    items.pop_back();
    next = items.back()["id"];
  }
  return Response::json({{"items", std::move(items)}, {"next", std::move(next)}});
}

bool may_see(Context& context, const Request& request, const Incident& one) {
  const Caller& caller = request.caller;
  if (caller.administrator()) return true;
  if (!is_among(one.audience, caller)) return false;
  PermissionOperations& permissions = *context.broker.permissions;
  if (!one.queue.empty()) return permissions.may_read(login_of(request), one.vhost, one.queue);
  return one.vhost.empty() || caller.monitoring() ||
         permissions.may_access(login_of(caller), one.vhost);
}

/// What happens to the whole broker belongs to the timeline of each vhost.
bool is_asked_for(const AuditQuery& query, const Incident& one) {
  const bool of_link = one.kind == name_of(ConcernKind::link);
  return query.user.empty() && query.action.empty() &&
         (query.vhost.empty() || one.vhost.empty() || query.vhost == one.vhost) &&
         (query.name.empty() || query.name == (of_link ? one.subject : one.queue)) &&
         (query.kind.empty() || one.kinds.contains(query.kind) ||
          (query.kind == "queue" && !one.queue.empty())) &&
         (one.ended_ms == 0 || one.ended_ms >= query.since_ms.value_or(0)) &&
         one.began_ms <= query.until_ms.value_or(UINT64_MAX);
}

Response list_timeline(Context& context, const Request& request) {
  auto query = read_audit_query(context, request, {"type", "level", "cursor"});
  if (!query) return query.error();
  const std::string type = request.query_text("type"), level = request.query_text("level");
  if (!type.empty() && type != "incident" && type != "change")
    return Response::bad_request("'type' must be incident or change");
  if (!level.empty() && level != "action" && level != "notice")
    return Response::bad_request("'level' must be action or notice");
  // The cursor has the id of the last change, and the beginning and id of the last incident.
  std::pair<uint64_t, uint64_t> before{UINT64_MAX, 0};
  if (const std::string cursor = request.query_text("cursor"); !cursor.empty()) {
    std::istringstream in(cursor);
    char dot = 0;
    if (!(in >> query->before >> dot >> before.first >> dot >> before.second) || !in.eof())
      return Response::bad_request("'cursor' must be the 'next' of an earlier answer");
  }
  const size_t limit = query->limit++;  // The extra entry shows whether there is another page.
  std::vector<Json> changes;
  if (type != "incident" && level.empty() && context.broker.audit)
    changes = context.broker.audit->list(*query);
  const auto incidents =
      context.monitor.incidents.list(type == "change" ? 0 : limit + 1, [&](const Incident& one) {
        return std::pair(one.began_ms, one.id) < before &&
               (level.empty() || level == one.level()) && is_asked_for(*query, one) &&
               may_see(context, request, one);
      });
  Json::array_t items;
  auto change = changes.begin();
  auto incident = incidents.begin();
  while (items.size() < std::min(limit, changes.size() + incidents.size())) {
    if (change == changes.end() ||
        (incident != incidents.end() && change->value("time", uint64_t{0}) < incident->began_ms)) {
      before = {incident->began_ms, incident->id};
      items.push_back(incident++->shown());
    } else {
      query->before = change->at("id");
      items.emplace_back(std::move(*change++))["type"] = "change";
    }
  }
  Json next;
  if (changes.size() + incidents.size() > limit)
    next = fmt::format("{}.{}.{}", query->before, before.first, before.second);
  return Response::json({{"items", std::move(items)}, {"next", std::move(next)}});
}

}  // namespace

void add_timeline_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker"};
  add(kGet, "/api/audit", list_audit, "Lists who changed what, the newest entry first")
      .on(Work::listing)
      .query({"vhost kind name user action",
              {"since until", Field::instant},
              {"limit before", Field::integer}});
  add(kGet, "/api/timeline", list_timeline, "Lists incidents and changes, the newest first")
      .on(Work::listing)
      .query({"type level vhost kind name user action cursor",
              {"since until", Field::instant},
              {"limit", Field::integer}});
}

}  // namespace tarry::http
