// Users.
#include <algorithm>
#include <atomic>
#include <functional>
#include <set>

#include "http/api/common.h"
#include "tarrymq/broker/json_objects.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/users.h"

namespace tarry::http {
namespace {

/// Rights that are given along with the user, as RabbitMQ's API takes them:
/// {"vhost": {"configure": ..., "write": ..., "read": ...}}.
std::vector<PermissionInfo> permissions_of(Context& context, const Json& body,
                                           const std::string& user, BodyReader& reader) {
  std::vector<PermissionInfo> out;
  const auto found = body.find("permissions");
  if (found == body.end() || found->is_null()) return out;
  if (!found->is_object())
    reader.fail("'permissions' must be an object that maps vhost names to permissions");
  if (reader.reason()) return out;
  for (const auto& [vhost, rights] : found->items()) {
    if (!rights.is_object()) {
      reader.fail("permissions in vhost '" + vhost + "' must be an object");
      break;
    }
    if (!vhost_exists(context, vhost)) {
      reader.fail("permissions: no vhost '" + vhost + "'");
      break;
    }
    BodyReader each(rights);
    out.push_back(read_permission(each, user, vhost));
    if (each.reason()) reader.fail("permissions in vhost '" + vhost + "': " + *each.reason());
  }
  return out;
}

/// Makes many changes in rounds. The changes of a round share their syncs, and are too few to give
/// a shard a long turn. The first failure ends the work after its round.
class Rounds : public std::enable_shared_from_this<Rounds> {
 public:
  using Change = std::function<void(size_t index, Answer<void> done)>;

  Rounds(Responder responder, size_t count, Change change, Response success)
      : responder_(std::move(responder)),
        count_(count),
        change_(std::move(change)),
        response_(std::move(success)) {}

  /// Any thread may call this. The changes are made where the request is served.
  void go_on() {
    if (next_ == count_ || failed_) return responder_.send(std::move(response_));
    responder_.go_on_later([self = shared_from_this()] { self->run_round(); });
  }

 private:
  static constexpr size_t kChangesPerRound = 128;

  void run_round() {
    const size_t first = next_, end = std::min(count_, first + kChangesPerRound);
    next_ = end;
    unanswered_ = end - first;
    for (size_t i = first; i < end; ++i) {
      change_(i, [self = shared_from_this()](const Result<void, PeerError>& done) {
        if (!done && !self->failed_.exchange(true)) self->response_ = error_response(done.error());
        if (--self->unanswered_ == 0) self->go_on();
      });
    }
  }

  const Responder responder_;
  const size_t count_;
  const Change change_;
  Response response_;
  size_t next_ = 0;
  std::atomic<size_t> unanswered_{0};
  std::atomic<bool> failed_{false};
};

void grant(Context& context, const Responder& responder, std::vector<PermissionInfo> rights,
           Response success) {
  const size_t count = rights.size();
  auto change = [&context, all = std::move(rights)](size_t i, const Answer<void>& done) {
    context.broker.permissions->put(all[i], [done](const Result<bool, PeerError>& set) {
      if (!set) return done(set.error());
      done({});
    });
  };
  std::make_shared<Rounds>(responder, count, std::move(change), std::move(success))->go_on();
}

void put_user(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  UserInfo user;
  user.name = request->capture(0);
  if (!reader.body().contains("tags")) reader.fail("'tags' is missing");
  std::optional<std::string> password = read_user(reader, user);
  if (user.name == "without-permissions" || user.name == "bulk-delete") {
    reader.fail("user name '" + user.name + "' is reserved because it is a path in this API");
  }
  if (password && !user.password_hash.empty())
    reader.fail("either 'password' or 'password_hash' is allowed, not both");
  auto rights = permissions_of(context, reader.body(), user.name, reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.users->put(
      std::move(user), std::move(password),
      [&context, responder, all = std::move(rights)](const Result<bool, PeerError>& made) mutable {
        if (!made) return responder.send(error_response(made.error()));
        grant(context, responder, std::move(all),
              *made ? Response::created() : Response::no_content());
      });
}

void bulk_delete(Context& context, std::shared_ptr<Request> request, Responder responder) {
  auto body = body_object(*request);
  if (!body) return responder.send(body.error());
  const auto names = body->find("users");
  if (names == body->end() || !names->is_array() ||
      !std::all_of(names->begin(), names->end(), std::mem_fn(&Json::is_string)))
    return responder.send(Response::bad_request("'users' must be a list of names"));
  auto& deleted = request->audit.objects.emplace();
  for (const Json& name : *names) deleted.emplace_back(name.get<std::string>(), std::nullopt);
  auto change = [&context, all = names->get<std::vector<std::string>>()](size_t i,
                                                                         const Answer<void>& done) {
    // A user who is gone already is no error.
    context.broker.users->remove(all[i], [done](const Result<void, PeerError>&) { done({}); });
  };
  std::make_shared<Rounds>(responder, names->size(), std::move(change), Response::no_content())
      ->go_on();
}

/// The field `vhosts` is there only if `columns` or `sort` names it.
Listing user_listing(Context& context, std::vector<UserInfo> users) {
  const auto render = [&context](const UserInfo& user, const Fields& fields) {
    Json out = to_json(user);
    if (fields.all() || !fields.wants("vhosts")) return out;
    Json& vhosts = out["vhosts"] = Json::array();
    for (const PermissionInfo& permission : context.broker.permissions->list({"", user.name}))
      vhosts.push_back(permission.vhost);
    return out;
  };
  return listing_of(std::move(users), &UserInfo::name, render);
}

Result<Listing, Response> all_users(Context& context, const Request&) {
  return user_listing(context, context.broker.users->list());
}

Result<Listing, Response> users_without_permissions(Context& context, const Request&) {
  std::set<std::string> with;
  for (const PermissionInfo& permission : context.broker.permissions->list())
    with.insert(permission.user);
  std::vector<UserInfo> users = context.broker.users->list();
  std::erase_if(users, [&](const UserInfo& user) { return with.contains(user.name); });
  return user_listing(context, std::move(users));
}

Response get_user(Context& context, const Request& request) {
  const auto user = context.broker.users->find(request.capture(0));
  return user ? Response::json(to_json(*user)) : Response::not_found();
}

void delete_user(Context& context, std::shared_ptr<Request> request, Responder responder) {
  context.broker.users->remove(request->capture(0), no_content(responder));
}

void amend_user(AuditEvent& event, const Request&, const Json& body, bool is_shown) {
  if (!is_shown || !event.new_value.is_object()) return;
  if (event.action != "create" &&
      audit_field(event.old_value, "password_hash") != event.new_value["password_hash"])
    event.text += " and the password";
  if (body.contains("permissions")) event.new_value["permissions"] = body["permissions"];
}

Response salted_hash(Context&, const Request& request) {
  if (request.method == Method::get)
    return Response::json(Json{{"ok", hash_password(request.capture(0))}});
  BodyReader reader(request);
  const std::string password = reader.required_text("password");
  if (auto refusal = reader.refusal()) return std::move(*refusal);
  return Response::json(Json{{"ok", hash_password(password)}});
}

}  // namespace

void add_user_routes(Router& router, Context& context) {
  const Routes add{router, context, "Users", Access::administrator};
  const char* one = "/api/users/{user}";
  const Audit audit{"user", nullptr, "the user", one, "", "tags password_hash", amend_user};
  const auto no_value = [](AuditEvent& event, const Request&, const Json&, bool) {
    event.new_value = nullptr;
  };
  add.list("/api/users", all_users, "Lists users; columns may also name the field vhosts");
  add.list("/api/users/without-permissions", users_without_permissions,
           "Lists the users who have no permissions in any vhost");
  add(kPost, "/api/users/bulk-delete", bulk_delete, "Deletes users")
      .on(Work::survey)
      .body({{"users", Field::texts, kRequired}})
      .audit(
          {"user", "delete", "deleted the user", "", "", "", no_value, Audit::Intent::with_body});
  add(kGet, one, get_user, "Shows a user");
  add(kPut, one, put_user, "Creates or updates a user", "201 204")
      .body({"password password_hash hashing_algorithm",
             {"tags", Field::words, kRequired},
             {"permissions", Field::object}})
      .audit(audit);
  add(kDelete, one, delete_user, "Deletes a user and closes the user's connections").audit(audit);
  add(kGet, "/api/auth/hash_password/{password}", salted_hash, "Computes a salted hash");
  add(kPut, "/api/auth/hash_password", salted_hash, "Computes a salted hash of a password", "200")
      .needs(Access::management)
      .body({{"password", Field::text, kRequired}})
      .unaudited();
}

}  // namespace tarry::http
