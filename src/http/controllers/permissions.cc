// Permissions.
#include "tarrymq/broker/management/permissions.h"
#include "http/api/common.h"
#include "tarrymq/broker/management/users.h"

namespace tarry::http {
namespace {

Json permission_json(const PermissionInfo& permission, const Fields& fields) {
  ObjectWriter out(fields);
  out.put("user", permission.user);
  out.put("vhost", permission.vhost);
  out.put("configure", permission.configure);
  out.put("write", permission.write);
  out.put("read", permission.read);
  return out.take();
}

Listing permission_listing(Context& context, const Scope& scope) {
  return listing_of(context.broker.permissions->list(scope), &PermissionInfo::user,
                    permission_json);
}

Result<Listing, Response> all_permissions(Context& context, const Request&) {
  return permission_listing(context, {});
}

Result<Listing, Response> permissions_in_vhost(Context& context, const Request& request) {
  if (!vhost_exists(context, request.capture(0))) return Response::not_found();
  return permission_listing(context, {request.capture(0)});
}

Result<Listing, Response> permissions_of_user(Context& context, const Request& request) {
  if (!context.broker.users->find(request.capture(0))) return Response::not_found();
  return permission_listing(context, {"", request.capture(0)});
}

Response get_permission(Context& context, const Request& request) {
  if (request.capture(0).empty()) return Response::not_found();
  const auto found = context.broker.permissions->list({request.capture(0), request.capture(1)});
  return found.empty() ? Response::not_found() : Response::json(permission_json(found.front(), {}));
}

void put_permission(Context& context, std::shared_ptr<Request> request, Responder responder) {
  auto body = body_object(*request);
  if (!body) return responder.send(body.error());
  BodyReader reader(*body);
  PermissionInfo permission;
  permission.vhost = request->capture(0);
  permission.user = request->capture(1);
  permission.configure = reader.required_text("configure");
  permission.write = reader.required_text("write");
  permission.read = reader.required_text("read");
  if (reader.reason()) return responder.send(Response::bad_request(*reader.reason()));
  context.broker.permissions->put(std::move(permission), created_or_updated(responder));
}

}  // namespace

void add_permission_routes(Router& router, Context& context) {
  const std::string one = "/api/permissions/{vhost}/{user}";
  add_list(router, context, "/api/permissions", Access::administrator, all_permissions);
  add_list(router, context, "/api/vhosts/{vhost}/permissions", Access::administrator,
           permissions_in_vhost);
  add_list(router, context, "/api/users/{user}/permissions", Access::administrator,
           permissions_of_user);
  router.add_direct(Method::get, one, Access::administrator, bound(context, get_permission));
  router.add(Method::put, one, Access::administrator,
             [&context](std::shared_ptr<Request> request, Responder responder) {
               put_permission(context, std::move(request), std::move(responder));
             });
  router.add(Method::del, one, Access::administrator,
             [&context](std::shared_ptr<Request> request, Responder responder) {
               context.broker.permissions->remove(request->capture(1), request->capture(0),
                                                  no_content(responder));
             });
}

}  // namespace tarry::http
