// Topic permissions.
#include "http/api/common.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/users.h"

namespace tarry::http {
namespace {

Json topic_permission_json(const TopicPermissionInfo& permission, const Fields& fields) {
  ObjectWriter out(fields);
  out.put("user", permission.user);
  out.put("vhost", permission.vhost);
  out.put("exchange", permission.exchange);
  out.put("write", permission.write);
  out.put("read", permission.read);
  return out.take();
}

Listing topic_permission_listing(Context& context, const Scope& scope) {
  return listing_of(context.broker.permissions->list_topic(scope), &TopicPermissionInfo::user,
                    topic_permission_json);
}

Result<Listing, Response> all_topic_permissions(Context& context, const Request&) {
  return topic_permission_listing(context, {});
}

Result<Listing, Response> topic_permissions_in_vhost(Context& context, const Request& request) {
  if (!vhost_exists(context, request.capture(0))) return Response::not_found();
  return topic_permission_listing(context, {request.capture(0)});
}

Result<Listing, Response> topic_permissions_of_user(Context& context, const Request& request) {
  if (!context.broker.users->find(request.capture(0))) return Response::not_found();
  return topic_permission_listing(context, {"", request.capture(0)});
}

Result<Listing, Response> get_topic_permissions(Context& context, const Request& request) {
  if (request.capture(0).empty()) return Response::not_found();
  Listing listing = topic_permission_listing(context, {request.capture(0), request.capture(1)});
  if (listing.count == 0) return Response::not_found();
  return listing;
}

void put_topic_permission(Context& context, std::shared_ptr<Request> request, Responder responder) {
  auto body = body_object(*request);
  if (!body) return responder.send(body.error());
  BodyReader reader(*body);
  TopicPermissionInfo info;
  info.vhost = request->capture(0);
  info.user = request->capture(1);
  info.exchange = reader.required_text("exchange");
  info.write = reader.required_text("write");
  info.read = reader.required_text("read");
  if (reader.reason()) return responder.send(Response::bad_request(*reader.reason()));
  context.broker.permissions->put_topic(std::move(info), created_or_updated(responder));
}

}  // namespace

void add_topic_permission_routes(Router& router, Context& context) {
  const std::string one = "/api/topic-permissions/{vhost}/{user}";
  add_list(router, context, "/api/topic-permissions", Access::administrator, all_topic_permissions);
  for (const char* pattern :
       {"/api/topic-permissions/{vhost}", "/api/vhosts/{vhost}/topic-permissions"})
    add_list(router, context, pattern, Access::administrator, topic_permissions_in_vhost);
  add_list(router, context, "/api/users/{user}/topic-permissions", Access::administrator,
           topic_permissions_of_user);
  add_list(router, context, one, Access::administrator, get_topic_permissions);
  router.add(Method::put, one, Access::administrator, bound(context, put_topic_permission));
  const auto remove = [&context](std::shared_ptr<Request> request, Responder responder) {
    const std::string exchange = request->captures.size() > 2 ? request->capture(2) : std::string();
    context.broker.permissions->remove_topic(request->capture(1), request->capture(0), exchange,
                                             no_content(responder));
  };
  router.add(Method::del, one, Access::administrator, remove);
  router.add(Method::del, one + "/{exchange}", Access::administrator, remove);
}

}  // namespace tarry::http
