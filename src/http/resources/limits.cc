// Limits of vhosts and users.
#include "http/api/common.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/broker/management/vhosts.h"

namespace tarry::http {
namespace {

/// Lists the vhosts or users that have limits. `key` is the field for their names.
template <class Limited>
Listing limits_listing(const char* key, std::vector<Limited> all) {
  std::erase_if(all, [](const Limited& one) { return one.limits.empty(); });
  return listing_of(std::move(all), &Limited::name, [key](const Limited& one, const Fields&) {
    return Json{{key, one.name}, {"value", one.limits}};
  });
}

Listing list_vhost_limits(Context& context, const Request& request) {
  const Scope scope = VhostFilter::for_totals(context, request.caller).scope(request.scope_vhost);
  return limits_listing("vhost", context.broker.vhosts->list_without_totals(scope));
}

Result<Listing, Response> list_user_limits(Context& context, const Request& request) {
  if (request.captures.empty()) return limits_listing("user", context.broker.users->list());
  auto user = context.broker.users->find(request.capture(0));
  if (!user) return Response::not_found();
  return limits_listing("user", std::vector{std::move(*user)});
}

void change_limit(Context& context, std::shared_ptr<Request> request, Responder responder,
                  bool of_user) {
  std::optional<int64_t> value;
  if (request->method != Method::del) {
    BodyReader reader(*request);
    if (!reader.has("value")) reader.fail("'value' is missing");
    value = reader.integer("value", -1, -1, INT32_MAX);
    if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  }
  const std::string &owner = request->capture(0), &limit = request->capture(1);
  if (of_user) return context.broker.users->put_limit(owner, limit, value, no_content(responder));
  context.broker.vhosts->put_limit(owner, limit, value, no_content(responder));
}

void add_limit_changes(const Routes& add, const char* shown_by, bool of_user, const char* summary) {
  const std::string path = shown_by + std::string("/{limit}");
  const Audit audit{of_user ? "user" : "vhost", "change", "the limits", shown_by, "/0/value"};
  for (const Method method : {Method::put, Method::post}) {
    add(method, path, bound(change_limit, of_user), summary)
        .body({{"value", Field::integer, kRequired}})
        .audit(audit);
  }
  add(kDelete, path, bound(change_limit, of_user), "Removes a limit").audit(audit);
}

}  // namespace

void add_limit_routes(Router& router, Context& context) {
  const Routes vhosts{router, context, "Vhosts", Access::administrator};
  const Routes users{router, context, "Users", Access::administrator};
  const char *of_vhost = "/api/vhost-limits/{vhost}", *of_user = "/api/user-limits/{user}";
  vhosts
      .list("/api/vhost-limits", in_vhost(list_vhost_limits, SeesAll::monitoring),
            "Lists the limits of vhosts")
      .needs(Access::any_tag)
      .also(of_vhost);
  add_limit_changes(vhosts, of_vhost, false, "Sets max-connections or max-queues");
  users.list("/api/user-limits", list_user_limits, "Lists the limits of users")
      .needs(Access::management)
      .also(of_user);
  add_limit_changes(users, of_user, true, "Sets max-connections or max-channels");
}

}  // namespace tarry::http
