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

Result<Listing, Response> list_vhost_limits(Context& context, const Request& request) {
  const auto only = listed_vhost(context, request, request.caller.monitoring());
  if (!only) return only.error();
  const Scope scope = VhostFilter::for_totals(context, request.caller).scope(*only);
  return limits_listing("vhost", context.broker.vhosts->list_without_totals(scope));
}

Result<Listing, Response> list_user_limits(Context& context, const Request& request) {
  if (request.captures.empty()) return limits_listing("user", context.broker.users->list());
  auto user = context.broker.users->find(request.capture(0));
  if (!user) return Response::not_found();
  return limits_listing("user", std::vector{std::move(*user)});
}

template <class Operations>
void put_limit(Operations& owners, const std::shared_ptr<Request>& request,
               const Responder& responder) {
  BodyReader reader(*request);
  if (!reader.has("value")) reader.fail("'value' is missing");
  const int64_t value = reader.integer("value", -1, -1, INT32_MAX);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  owners.put_limit(request->capture(0), request->capture(1), value, no_content(responder));
}

template <class Operations>
void add_one(Router& router, const std::string& pattern, Operations& owners) {
  const auto set = [&owners](std::shared_ptr<Request> request, Responder responder) {
    put_limit(owners, request, responder);
  };
  router.add(Method::put, pattern, Access::administrator, set);
  router.add(Method::post, pattern, Access::administrator, set);
  router.add(Method::del, pattern, Access::administrator,
             [&owners](std::shared_ptr<Request> request, Responder responder) {
               owners.put_limit(request->capture(0), request->capture(1), std::nullopt,
                                no_content(responder));
             });
}

}  // namespace

void add_limit_routes(Router& router, Context& context) {
  for (const char* pattern : {"/api/vhost-limits", "/api/vhost-limits/{vhost}"})
    add_list(router, context, pattern, Access::any_tag, list_vhost_limits);
  add_one(router, "/api/vhost-limits/{vhost}/{limit}", *context.broker.vhosts);
  for (const char* pattern : {"/api/user-limits", "/api/user-limits/{user}"})
    add_list(router, context, pattern, Access::management, list_user_limits);
  add_one(router, "/api/user-limits/{user}/{limit}", *context.broker.users);
}

}  // namespace tarry::http
