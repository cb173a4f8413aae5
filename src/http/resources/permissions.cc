// Permissions and topic permissions.
#include "tarrymq/broker/management/permissions.h"
#include "http/api/common.h"
#include "http/resources/user_losses.h"
#include "tarrymq/broker/json_objects.h"
#include "tarrymq/broker/management/users.h"

namespace tarry::http {
namespace {

Listing permission_listing(Context& context, const Scope& scope, bool topic) {
  const auto listing = []<class Info>(std::vector<Info> all) {
    return listing_of(std::move(all), &Info::user,
                      [](JsonWriter& out, const Info& one) { put_fields(out, one); });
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
  if (found.empty()) return Response::not_found();
  return object_response(request, [&](JsonWriter& out) { put_fields(out, found.front()); });
}

/// Nothing tells whether one pattern allows all that another does, unless it allows everything.
Response try_permission(Context& context, Request& request, const PermissionInfo& next) {
  const auto old = context.broker.permissions->list({next.vhost, next.user});
  const auto keeps = [&](std::string PermissionInfo::* right) {
    return old.empty() || next.*right == ".*" || next.*right == old.front().*right;
  };
  if (!keeps(&PermissionInfo::configure) || !keeps(&PermissionInfo::write) ||
      !keeps(&PermissionInfo::read)) {
    if (is_by_user(request, next.user))
      request.report.warnings.emplace_back("These are your own permissions.");
    report_owned(context, next.user, next.vhost, "stops if it needs what this takes away",
                 request.report);
  }
  return Response::no_content();
}

void put_permission(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  PermissionInfo permission = read_permission(reader, request->capture(1), request->capture(0));
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  if (request->audit.is_dry_run)
    return responder.send(try_permission(context, *request, permission));
  context.broker.permissions->put(std::move(permission), created_or_updated(responder));
}

void put_topic_permission(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  auto info = read_topic_permission(reader, request->capture(1), request->capture(0));
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.permissions->put_topic(std::move(info), created_or_updated(responder));
}

void delete_permission(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const std::string &vhost = request->capture(0), &user = request->capture(1);
  if (!request->audit.is_dry_run)
    return context.broker.permissions->remove(user, vhost, no_content(responder));
  Report& report = request->report;
  if (is_by_user(*request, user))
    report.warnings.emplace_back("You will no longer be able to read or declare anything there.");
  report_connections(context, user, vhost, report);
  report_owned(context, user, vhost, "stops if it needs these permissions", report);
  responder.send(get_permission(context, *request));
}

void delete_topic_permissions(Context& context, std::shared_ptr<Request> request,
                              Responder responder) {
  const std::string exchange = request->captures.size() > 2 ? request->capture(2) : std::string();
  context.broker.permissions->remove_topic(request->capture(1), request->capture(0), exchange,
                                           no_content(responder));
}

}  // namespace

void add_permission_routes(Router& router, Context& context) {
  const Routes add{router, context, "Users", Access::administrator};
  const char* one = "/api/permissions/{vhost}/{user}";
  const Audit audit{"permission", nullptr, "the permissions", one, "", "configure write read"};
  add.list("/api/permissions", bound(list_permissions, false), "Lists permissions")
      .also("/api/vhosts/{vhost}/permissions");
  add.list("/api/users/{user}/permissions", bound(permissions_of_user, false),
           "Lists a user's permissions");
  add(kGet, one, get_permission, "Shows a user's permissions in a vhost");
  add(kPut, one, put_permission, "Sets a user's permissions in a vhost, as regular expressions",
      "201 204")
      .body({{"configure write read", Field::text, kRequired}})
      .audit(audit)
      .says({"the permissions of user {user}", "set", "Set"})
      .dry_run(DryRun::checked);
  add(kDelete, one, delete_permission, "Revokes a user's permissions in a vhost")
      .on(Work::survey)
      .audit(audit)
      .says({"the permissions of user {user}", "revoke", "Revoked"})
      .dry_run(DryRun::checked)
      .undone_by_put();

  const char* topic = "/api/topic-permissions/{vhost}/{user}";
  const Audit topic_audit{"permission", "change", "the topic permissions", topic};
  add.list("/api/topic-permissions", bound(list_permissions, true), "Lists topic permissions")
      .also("/api/topic-permissions/{vhost}")
      .also("/api/vhosts/{vhost}/topic-permissions");
  add.list("/api/users/{user}/topic-permissions", bound(permissions_of_user, true),
           "Lists a user's topic permissions");
  add.list(topic, get_topic_permissions, "Lists a user's topic permissions in a vhost");
  add(kPut, topic, put_topic_permission, "Sets a user's topic permissions for one exchange",
      "201 204")
      .body({{"exchange write read", Field::text, kRequired}})
      .audit(topic_audit)
      .says({"topic permissions of user {user}", "set", "Set"});
  add(kDelete, topic, delete_topic_permissions, "Removes them for all exchanges, or for one")
      .audit(topic_audit)
      .says({"all topic permissions of user {user}", "remove", "Removed"})
      .also(topic + std::string("/{exchange}"))
      .says({"the topic permissions of user {user} for exchange {exchange}", "remove", "Removed"});
}

}  // namespace tarry::http
