// Limits of vhosts and users.
#include "http/api/common.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/broker/management/vhosts.h"

namespace tarry::http {
namespace {

/// Lists the vhosts or users that have limits, or the limit of the path. `key` is the field for
/// their names.
template <class Limited>
Listing limits_listing(const Request& request, const char* key, std::vector<Limited> all) {
  if (request.captures.size() > 1 && !all.empty())
    std::erase_if(all[0].limits, [&](const auto& one) { return one.first != request.capture(1); });
  std::erase_if(all, [](const Limited& one) { return one.limits.empty(); });
  return listing_of(std::move(all), &Limited::name, [key](const Limited& one) {
    return Json{{key, one.name}, {"value", one.limits}};
  });
}

Listing list_vhost_limits(Context& context, const Request& request) {
  const Scope scope = VhostFilter::for_totals(context, request.caller).scope(request.scope_vhost);
  return limits_listing(request, "vhost", context.broker.vhosts->list_without_totals(scope));
}

Result<Listing, Response> list_user_limits(Context& context, const Request& request) {
  if (request.captures.empty())
    return limits_listing(request, "user", context.broker.users->list());
  auto user = context.broker.users->find(request.capture(0));
  if (!user) return Response::not_found();
  return limits_listing(request, "user", std::vector{std::move(*user)});
}

/// Returns how much of what a limit counts is in use, or nothing if there is no such limit.
std::optional<uint64_t> use_of_limit(Context& context, const std::string& owner,
                                     const std::string& limit, bool of_user) {
  if (!of_user && limit == "max-queues")
    return find_vhost(context, owner).value_or(VhostInfo()).queues;
  const auto connections =
      context.broker.connections->list(of_user ? Scope{"", owner} : Scope{owner});
  if (limit == "max-connections") return connections.size();
  if (!of_user || limit != "max-channels") return std::nullopt;
  uint64_t channels = 0;
  for (const auto& connection : connections) channels += connection->channels().size();
  return channels;
}

Response try_limit(Context& context, Request& request, int64_t value, bool of_user) {
  const std::string &owner = request.capture(0), &limit = request.capture(1);
  if (of_user ? !context.broker.users->find(owner) : !vhost_exists(context, owner))
    return Response::not_found((of_user ? "no user '" : "no vhost '") + owner + "'");
  const auto used = use_of_limit(context, owner, limit, of_user);
  if (!used) return Response::bad_request("unknown limit '" + limit + "'");
  if (value < 0 || std::cmp_less(*used, value)) return Response::no_content();
  request.report.warnings.push_back("A limit of " + std::to_string(value) + " refuses new " +
                                    limit.substr(4) + " at once, because " +
                                    counted(*used, "exists", "exist") + ". None is removed.");
  return Response::no_content();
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
  if (request->audit.is_dry_run)
    return responder.send(try_limit(context, *request, value.value_or(-1), of_user));
  const std::string &owner = request->capture(0), &limit = request->capture(1);
  if (of_user) return context.broker.users->put_limit(owner, limit, value, no_content(responder));
  context.broker.vhosts->put_limit(owner, limit, value, no_content(responder));
}

void add_limit_changes(const Routes& add, const char* path, bool of_user, const char* summary) {
  const Audit audit{of_user ? "user" : "vhost", "change", "the limits", path, "/0/value"};
  const char* what =
      of_user ? "the limit {limit} of user {user}" : "the limit {limit} of vhost {vhost}";
  for (const Method method : {Method::put, Method::post}) {
    add(method, path, bound(change_limit, of_user), summary)
        .body({{"value", Field::integer, kRequired}})
        .audit(audit)
        .says({what, "set", "Set"})
        .dry_run(DryRun::checked);
  }
  add(kDelete, path, bound(change_limit, of_user), "Removes a limit")
      .audit(audit)
      .says({what, "remove", "Removed"})
      .dry_run(DryRun::checked);
}

}  // namespace

void add_limit_routes(Router& router, Context& context) {
  const Routes vhosts{router, context, "Vhosts", Access::administrator};
  const Routes users{router, context, "Users", Access::administrator};
  const char* of_vhost = "/api/vhost-limits/{vhost}/{limit}";
  const char* of_user = "/api/user-limits/{user}/{limit}";
  vhosts
      .list("/api/vhost-limits", in_vhost(list_vhost_limits, SeesAll::monitoring),
            "Lists the limits of vhosts")
      .needs(Access::any_tag)
      .also("/api/vhost-limits/{vhost}")
      .also(of_vhost);
  add_limit_changes(vhosts, of_vhost, false, "Sets max-connections or max-queues");
  users.list("/api/user-limits", list_user_limits, "Lists the limits of users")
      .needs(Access::management)
      .also("/api/user-limits/{user}")
      .also(of_user);
  add_limit_changes(users, of_user, true, "Sets max-connections or max-channels");
}

}  // namespace tarry::http
