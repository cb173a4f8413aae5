// Permissions and topic permissions.
#include "tarrymq/broker/management/permissions.h"
#include "http/api/common.h"
#include "tarrymq/broker/management/users.h"

namespace tarry::http {
namespace {

Listing permission_listing(Context& context, const Scope& scope, bool topic) {
  const auto listing = []<class Info>(std::vector<Info> all) {
    return listing_of(std::move(all), &Info::user,
                      [](const Info& one, const Fields&) { return to_json(one); });
  };
  PermissionOperations& permissions = *context.broker.permissions;
  return topic ? listing(permissions.list_topic(scope)) : listing(permissions.list(scope));
}

/// Lists the permissions in the vhost of the path, or all if it has none.
Result<Listing, Response> list_permissions(Context& context, const Request& request, bool topic) {
  if (request.captures.empty()) return permission_listing(context, {}, topic);
  if (!vhost_exists(context, request.capture(0))) return Response::not_found();
  return permission_listing(context, {request.capture(0)}, topic);
}

Result<Listing, Response> permissions_of_user(Context& context, const Request& request,
                                              bool topic) {
  if (!context.broker.users->find(request.capture(0))) return Response::not_found();
  return permission_listing(context, {"", request.capture(0)}, topic);
}

Result<Listing, Response> get_topic_permissions(Context& context, const Request& request) {
  if (request.capture(0).empty()) return Response::not_found();
  Listing listing = permission_listing(context, {request.capture(0), request.capture(1)}, true);
  if (listing.count == 0) return Response::not_found();
  return listing;
}

Response get_permission(Context& context, const Request& request) {
  if (request.capture(0).empty()) return Response::not_found();
  const auto found = context.broker.permissions->list({request.capture(0), request.capture(1)});
  return found.empty() ? Response::not_found() : Response::json(to_json(found.front()));
}

void put_permission(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  PermissionInfo permission;
  permission.vhost = request->capture(0);
  permission.user = request->capture(1);
  permission.configure = reader.required_text("configure");
  permission.write = reader.required_text("write");
  permission.read = reader.required_text("read");
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.permissions->put(std::move(permission), created_or_updated(responder));
}

void put_topic_permission(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  TopicPermissionInfo info;
  info.vhost = request->capture(0);
  info.user = request->capture(1);
  info.exchange = reader.required_text("exchange");
  info.write = reader.required_text("write");
  info.read = reader.required_text("read");
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.permissions->put_topic(std::move(info), created_or_updated(responder));
}

}  // namespace

void add_permission_routes(Router& router, Context& context) {
  const std::string one = "/api/permissions/{vhost}/{user}";
  for (const char* pattern : {"/api/permissions", "/api/vhosts/{vhost}/permissions"})
    add_list(router, context, pattern, Access::administrator, list_permissions, false);
  add_list(router, context, "/api/users/{user}/permissions", Access::administrator,
           permissions_of_user, false);
  router.add_direct(Method::get, one, Access::administrator, bound(context, get_permission));
  router.add(Method::put, one, Access::administrator, bound(context, put_permission));
  router.add(Method::del, one, Access::administrator,
             [&context](std::shared_ptr<Request> request, Responder responder) {
               context.broker.permissions->remove(request->capture(1), request->capture(0),
                                                  no_content(responder));
             });

  const std::string topic = "/api/topic-permissions/{vhost}/{user}";
  for (const char* pattern : {"/api/topic-permissions", "/api/topic-permissions/{vhost}",
                              "/api/vhosts/{vhost}/topic-permissions"})
    add_list(router, context, pattern, Access::administrator, list_permissions, true);
  add_list(router, context, "/api/users/{user}/topic-permissions", Access::administrator,
           permissions_of_user, true);
  add_list(router, context, topic, Access::administrator, get_topic_permissions);
  router.add(Method::put, topic, Access::administrator, bound(context, put_topic_permission));
  const auto remove = [&context](std::shared_ptr<Request> request, Responder responder) {
    const std::string exchange = request->captures.size() > 2 ? request->capture(2) : std::string();
    context.broker.permissions->remove_topic(request->capture(1), request->capture(0), exchange,
                                             no_content(responder));
  };
  router.add(Method::del, topic, Access::administrator, remove);
  router.add(Method::del, topic + "/{exchange}", Access::administrator, remove);
}

}  // namespace tarry::http
