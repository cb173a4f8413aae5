// Users and what they may do.
#include <iostream>

#include "ctl/command.h"
#include "tarrymq/runtime/shell_word.h"

namespace ctl {
namespace {

constexpr const char* kUserGroup = "Users and permissions";

/// A user as he is, so that what a command does not change stays.
Json user_as_is(Session& session, const std::string& name) {
  const Json user = session.client().get(path("users", name));
  return Json{{"password_hash", user.value("password_hash", "")},
              {"hashing_algorithm", user.value("hashing_algorithm", "")},
              {"tags", user.value("tags", Json::array())}};
}

struct UserOptions {
  std::string name, password, exchange, limits;
  std::vector<std::string> tags;
};

void add_user(Session& session, const UserOptions& options) {
  if (session.client().try_call("GET", path("users", options.name)).status == 200) {
    throw Failure{kExitRefused,
                  "user '" + options.name +
                      "' already exists; use change_password or set_user_tags to change it"};
  }
  const Json user{{"password", password_or_stdin(options.password)}, {"tags", options.tags}};
  session.client().add_header("If-None-Match: *");  // Somebody may have added it meanwhile.
  session.client().send("PUT", path("users", options.name), user);
  session.say("user '" + options.name +
              "' added. docs/security.md shows how to grant only what a service needs. To grant "
              "access to a whole vhost, run: tarrymqctl set_permissions " +
              tarry::shell_argument(options.name) + " '.*' '.*' '.*'");
}

void delete_user(Session& session, const UserOptions& options) {
  const std::string at = path("users", options.name);
  const Json plan = session.announces() ? session.dry_run("DELETE", at, "") : Json();
  if (const Json warnings = at_path(plan, "warnings"); !warnings.empty())
    session.confirm_dry_run(plan, warnings);
  session.client().remove(at);
}

void authenticate(Session& session, const UserOptions& options) {
  Target target = session.target;
  target.user = options.name;
  target.password = password_or_stdin(options.password);
  Client client(target);
  const Answer answer = client.try_call("GET", "/api/whoami");
  if (answer.status == 200 && is_by_token(answer.json()))
    throw Failure{kExitForbidden, "that is a token and no user's password; use check_oauth"};
  if (answer.status == 401)
    throw Failure{kExitForbidden,
                  "user '" + options.name + "' does not exist, or the password is wrong"};
  session.say("the password of user '" + options.name + "' is correct" +
              (answer.status == 403
                   ? " (but the user has no tag that allows access to the HTTP API)"
                   : ""));
}

void change_password(Session& session, const UserOptions& o) {
  Json user = user_as_is(session, o.name);
  session.client().send("PUT", path("users", o.name),
                        {{"password", password_or_stdin(o.password)}, {"tags", user["tags"]}});
}

void clear_password(Session& session, const UserOptions& o) {
  Json user = user_as_is(session, o.name);
  session.client().send("PUT", path("users", o.name),
                        {{"password_hash", ""}, {"tags", user["tags"]}});
}

void set_user_tags(Session& session, const UserOptions& o) {
  Json user = user_as_is(session, o.name);
  user["tags"] = o.tags;
  user["keep_password"] = true;  // Somebody may have changed it since.
  session.client().send("PUT", path("users", o.name), user);
}

void hash_password(Session& session, const UserOptions& o) {
  const Json answer = session.client().send("PUT", "/api/auth/hash_password",
                                            {{"password", password_or_stdin(o.password)}});
  std::cout << answer.value("ok", "") << "\n";
}

void clear_topic_permissions(Session& session, const std::string& vhost, const UserOptions& o) {
  const std::string at = path("topic-permissions", vhost, o.name);
  session.client().remove(o.exchange.empty() ? at : at + "/" + encode(o.exchange));
}

void add_user_management(const Commands<UserOptions>& commands) {
  constexpr const char* kTagsHelp =
      "Any of administrator, monitoring, policymaker, management, impersonator and protected";
  UserOptions& o = *commands.options;
  CLI::App* add = commands.add(
      "add_user", "Creates a user; only users with --tags can use the HTTP API", add_user);
  CLI::App* remove = commands.add(
      "delete_user", "Deletes a user and closes the connections of that user", delete_user);
  CLI::App* change =
      commands.add("change_password", "Changes the password of a user", change_password);
  CLI::App* clear = commands.add("clear_password",
                                 "Removes the password of a user, which disables login by password",
                                 clear_password);
  CLI::App* tags =
      commands.add("set_user_tags", "Replaces the tags of a user; with no tags, removes them all",
                   set_user_tags);
  CLI::App* check =
      commands.add("authenticate_user", "Checks the password of a user", authenticate);
  CLI::App* hash =
      commands.add("hash_password", "Prints a salted password hash for use in a definitions file",
                   hash_password);
  for (CLI::App* command : without_nulls({add, remove, change, clear, tags, check}))
    add_required(*command, "name", o.name);
  for (CLI::App* command : without_nulls({add, change, check, hash}))
    command->add_option("password", o.password,
                        "Password; if omitted, it is read from standard input");
  if (add) add->add_option("--tags", o.tags, kTagsHelp)->delimiter(',');
  if (tags) tags->add_option("tags", o.tags, kTagsHelp);
}

}  // namespace

void set_limits(Session& session, const std::string& at, const std::string& limits) {
  const Json values = json_object("limits", limits);
  for (const auto& [name, value] : values.items())
    session.client().send("PUT", at + "/" + encode(name), {{"value", value}});
}

void add_user_commands(CommandTree& app, Session& session) {
  const Commands<UserOptions> commands{app, session, kUserGroup};
  const auto& o = commands.options;
  add_user_management(commands);
  add_request(
      app, session, kUserGroup, "set_permissions",
      "Sets the permissions of a user in --vhost, as regular expressions that match names",
      "PUT permissions/{vhost}/{user}",
      {{"user"},
       {"configure",
        "Names that the user may declare and delete; '' matches nothing and '.*' everything"},
       {"write", "Names that the user may publish to"},
       {"read", "Names that the user may consume from and bind to"}});
  add_request(app, session, kUserGroup, "clear_permissions",
              "Removes the permissions of a user in --vhost", "DELETE permissions/{vhost}/{user}",
              {{"user"}});
  add_request(app, session, kUserGroup, "set_topic_permissions",
              "Restricts the routing keys that a user may use on a topic exchange in --vhost",
              "PUT topic-permissions/{vhost}/{user}",
              {{"user"},
               {"exchange"},
               {"write",
                "Regular expression for the keys that the user may publish with; {username} and "
                "{vhost} are expanded"},
               {"read", "Regular expression for the keys that the user may bind with"}});
  CLI::App* clear =
      commands.add("clear_topic_permissions", "Removes the topic permissions of a user in --vhost",
                   clear_topic_permissions);
  if (clear) {
    add_required(*clear, "user", o->name);
    clear->add_option("exchange", o->exchange, "Remove only the permissions for this exchange")
        ->check(not_empty());
  }
  CLI::App* limits =
      commands.add("set_user_limits", "Sets connection and channel limits for a user",
                   [](Session& s, const UserOptions& given) {
                     set_limits(s, path("user-limits", given.name), given.limits);
                   });
  if (limits) {
    add_required(*limits, "user", o->name);
    add_required(*limits, "limits", o->limits,
                 "JSON object, such as '{\"max-connections\": 10, \"max-channels\": 50}'");
  }
  add_request(app, session, kUserGroup, "clear_user_limits", "Removes one limit of a user",
              "DELETE user-limits/{user}/{limit}",
              {{"user"}, {"limit", "max-connections or max-channels"}});
}

}  // namespace ctl
