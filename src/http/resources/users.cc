// Users.
#include <algorithm>
#include <atomic>
#include <functional>
#include <set>

#include "http/api/common.h"
#include "http/resources/user_losses.h"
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

UserTerms user_terms(const Request& request) {
  return {.by_token = request.caller.token != nullptr, .dry_run = request.audit.is_dry_run};
}

/// Only an administrator of the provider gets this far with the last local one.
void warn_if_last(Context& context, const std::set<std::string>& names, Report& report) {
  if (context.broker.users->may_lose(names)) return;
  report.warnings.emplace_back(
      "No local administrator will be left, so nobody can administer the broker while the OAuth "
      "provider is down.");
}

void report_password(Request& request, const UserInfo& old, bool has_password) {
  Report& report = request.report;
  if (has_password) {
    report.notes.emplace_back("The password will be replaced. Open connections stay.");
  } else if (!old.password_hash.empty()) {
    report.warnings.emplace_back("The password will be removed, so the user cannot log in by one.");
  }
  if (is_by_user(request, old.name))
    report.warnings.emplace_back("This is your own password, so your present login will end.");
}

/// `next` says only whether there is a hash, and not which.
void report_user_change(Context& context, Request& request, const UserInfo& next,
                        bool keeps_password) {
  Report& report = request.report;
  if (next.has_tag("protected")) {
    report.warnings.emplace_back(
        "With the tag protected, only load_definitions can change the user or take the tag away.");
  }
  const auto old = context.broker.users->find(next.name);
  if (!old) return;
  const bool has_password = !(keeps_password ? *old : next).password_hash.empty();
  if (!keeps_password && next.password_hash != old->password_hash)
    report_password(request, *old, has_password);
  if (!has_password || !next.has_tag("administrator")) warn_if_last(context, {next.name}, report);
  if (next.has_tag("administrator")) return;
  const bool was_administrator = old->has_tag("administrator"), owns = next.has_tag("policymaker");
  if (was_administrator && is_by_user(request, next.name))
    report.warnings.emplace_back("You will no longer be an administrator, and cannot undo this.");
  if (was_administrator || (old->has_tag("policymaker") && !owns))
    report_owned(context, next.name, "", owns ? "may stop" : "will stop", report);
}

void report_user_deletion(Context& context, Request& request, const std::string& name) {
  Report& report = request.report;
  if (is_by_user(request, name))
    report.warnings.emplace_back("This is your own user, so you cannot log in any more.");
  std::vector<std::string> vhosts;
  for (const PermissionInfo& permission : context.broker.permissions->list({"", name}))
    vhosts.push_back("'" + permission.vhost + "'");
  if (!vhosts.empty()) {
    report.notes.push_back("User '" + name + "' will lose the permissions in " +
                           (vhosts.size() == 1 ? "vhost " : "the vhosts ") + first_few(vhosts) +
                           ".");
  }
  report_connections(context, name, "", report);
  report_owned(context, name, "", "will stop", report);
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
  UserTerms terms = user_terms(*request);
  terms.keeps_password = reader.flag("keep_password", false);
  if (password && terms.keeps_password) reader.fail("'password' contradicts 'keep_password'");
  auto rights = permissions_of(context, reader.body(), user.name, reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  if (terms.dry_run) {
    UserInfo next = user;
    if (password) next.password_hash = "new";
    report_user_change(context, *request, next, terms.keeps_password);
    rights.clear();
  }
  context.broker.users->put(
      std::move(user), std::move(password),
      [&context, responder, all = std::move(rights)](const Result<bool, PeerError>& made) mutable {
        if (!made) return responder.send(error_response(made.error()));
        grant(context, responder, std::move(all),
              *made ? Response::created() : Response::no_content());
      },
      terms);
}

void bulk_delete(Context& context, std::shared_ptr<Request> request, Responder responder) {
  auto body = body_object(*request);
  if (!body) return responder.send(body.error());
  const auto names = body->find("users");
  if (names == body->end() || !names->is_array() ||
      !std::all_of(names->begin(), names->end(), std::mem_fn(&Json::is_string)))
    return responder.send(Response::bad_request("'users' must be a list of names"));
  auto all = names->get<std::vector<std::string>>();
  const UserTerms terms = user_terms(*request);
  if (const auto spared = context.broker.users->may_lose({all.begin(), all.end()});
      !spared && !terms.by_token)
    return responder.send(error_response(spared.error()));
  auto& deleted = request->audit.objects.emplace();
  for (const std::string& name : all) deleted.emplace_back(name, std::nullopt);
  auto change = [&context, terms, list = std::move(all)](size_t i, const Answer<void>& done) {
    // A user who is gone already or protected is no error, as in RabbitMQ.
    const auto removed = [done](const Result<void, PeerError>& result) {
      done(!result && result.error().code == 409 ? result : Result<void, PeerError>());
    };
    context.broker.users->remove(list[i], removed, terms);
  };
  std::make_shared<Rounds>(responder, names->size(), std::move(change), Response::no_content())
      ->go_on();
}

/// The fields `has_password` and `vhosts` are there only if `columns` or `sort` names them.
Listing user_listing(Context& context, std::vector<UserInfo> users) {
  const auto render = [&context](JsonWriter& out, const UserInfo& user) {
    put_fields(out, user);
    if (out.wants_all()) return;
    out.put("has_password", !user.password_hash.empty());
    out.array("vhosts", [&] {
      for (const PermissionInfo& permission : context.broker.permissions->list({"", user.name}))
        out.value(permission.vhost);
    });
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
  if (!user) return Response::not_found();
  return object_response(request, [&](JsonWriter& out) { put_fields(out, *user); });
}

void delete_user(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const std::string& name = request->capture(0);
  if (request->audit.is_dry_run) {
    report_user_deletion(context, *request, name);
    warn_if_last(context, {name}, request->report);
  }
  context.broker.users->remove(name, no_content(responder), user_terms(*request));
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
  add.list("/api/users", all_users, "Lists users; columns may also name vhosts and has_password");
  add.list("/api/users/without-permissions", users_without_permissions,
           "Lists the users who have no permissions in any vhost");
  add(kPost, "/api/users/bulk-delete", bulk_delete, "Deletes users", "204 409")
      .on(Work::survey)
      .body({{"users", Field::texts, kRequired}})
      .audit(
          {"user", "delete", "deleted the user", "", "", "", no_value, Audit::Intent::with_body});
  add(kGet, one, get_user, "Shows a user");
  add(kPut, one, put_user, "Creates or updates a user", "201 204 409")
      .body({"password password_hash hashing_algorithm",
             {"keep_password", Field::flag},
             {"tags", Field::words, kRequired},
             {"permissions", Field::object}})
      .audit(audit)
      .says({"the user {user}"})
      .dry_run(DryRun::checked);
  add(kDelete, one, delete_user, "Deletes a user and closes the user's connections", "204 409")
      .on(Work::survey)
      .audit(audit)
      .says({"the user {user}"})
      .dry_run(DryRun::checked);
  add(kGet, "/api/auth/hash_password/{password}", salted_hash, "Computes a salted hash");
  add(kPut, "/api/auth/hash_password", salted_hash, "Computes a salted hash of a password", "200")
      .needs(Access::management)
      .body({{"password", Field::text, kRequired}})
      .unaudited();
}

}  // namespace tarry::http
