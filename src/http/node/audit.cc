// Lists who changed what.
#include "http/node/audit.h"

#include "http/api/common.h"
#include "http/json/filter_json.h"

namespace tarry::http {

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

namespace {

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

}  // namespace

void add_audit_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker"};
  add(kGet, "/api/audit", list_audit, "Lists who changed what, the newest entry first")
      .on(Work::listing)
      .query({"vhost kind name user action",
              {"since until", Field::instant},
              {"limit before", Field::integer}});
}

}  // namespace tarry::http
