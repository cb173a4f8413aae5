// Users and what they may do.
#include <iostream>

#include "ctl/command.h"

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
  std::string name, password;
  std::vector<std::string> tags;
};

void add_user(Session& session, const UserOptions& options) {
  if (session.client().try_call("GET", path("users", options.name)).status == 200) {
    throw Failure{kExitRefused,
                  "user '" + options.name +
                      "' already exists; use change_password or set_user_tags to change it"};
  }
  session.client().send(
      "PUT", path("users", options.name),
      {{"password", password_or_stdin(options.password)}, {"tags", options.tags}});
  session.say("user '" + options.name +
              "' added. To grant access to a vhost, run: tarrymqctl set_permissions " +
              options.name + " '.*' '.*' '.*'");
}

void delete_user(Session& session, const std::string& name) {
  session.confirm([&]() -> std::string {
    const Json connections =
        session.client().try_get(path("connections/username", name), {{"columns", "name"}});
    if (connections.empty()) return "";
    return "delete user '" + name + "' and close " + counted(connections.size(), "connection");
  });
  session.client().remove(path("users", name));
}

void authenticate(Session& session, const UserOptions& options) {
  Target target = session.target;
  target.user = options.name;
  target.password = password_or_stdin(options.password);
  Client client(target);
  const Answer answer = client.try_call("GET", "/api/whoami");
  if (answer.status == 401)
    throw Failure{kExitForbidden,
                  "user '" + options.name + "' does not exist, or the password is wrong"};
  session.say("the password of user '" + options.name + "' is correct" +
              (answer.status == 403
                   ? " (but the user has no tag that allows access to the HTTP API)"
                   : ""));
}

void add_user_management(CLI::App& app, Session& session) {
  auto o = std::make_shared<UserOptions>();
  const auto command = [&app](const char* name, const char* help, std::function<void()> run) {
    return add_command(app, kUserGroup, name, help, std::move(run));
  };
  CLI::App* add = command("add_user", "Creates a user; only users with --tags can use the HTTP API",
                          [=, &session] { add_user(session, *o); });
  add->add_option("name", o->name)->required();
  add->add_option("password", o->password, "Password; if omitted, it is read from standard input");
  add->add_option(
         "--tags", o->tags,
         "Any of administrator, monitoring, policymaker, management, impersonator and protected")
      ->delimiter(',');
  command("delete_user", "Deletes a user and closes the connections of that user",
          [=, &session] { delete_user(session, o->name); })
      ->add_option("name", o->name)
      ->required();
  CLI::App* change = command("change_password", "Changes the password of a user", [=, &session] {
    Json user = user_as_is(session, o->name);
    session.client().send("PUT", path("users", o->name),
                          {{"password", password_or_stdin(o->password)}, {"tags", user["tags"]}});
  });
  change->add_option("name", o->name)->required();
  change->add_option("password", o->password,
                     "Password; if omitted, it is read from standard input");
  command("clear_password", "Removes the password of a user, which disables login by password",
          [=, &session] {
            Json user = user_as_is(session, o->name);
            session.client().send("PUT", path("users", o->name),
                                  {{"password_hash", ""}, {"tags", user["tags"]}});
          })
      ->add_option("name", o->name)
      ->required();
  CLI::App* tags =
      command("set_user_tags", "Replaces the tags of a user; with no tags, removes them all",
              [=, &session] {
                Json user = user_as_is(session, o->name);
                user["tags"] = o->tags;
                session.client().send("PUT", path("users", o->name), user);
              });
  tags->add_option("name", o->name)->required();
  tags->add_option(
      "tags", o->tags,
      "Any of administrator, monitoring, policymaker, management, impersonator and protected");
  CLI::App* check = command("authenticate_user", "Checks the password of a user",
                            [=, &session] { authenticate(session, *o); });
  check->add_option("name", o->name)->required();
  check->add_option("password", o->password,
                    "Password; if omitted, it is read from standard input");
  command("hash_password", "Prints a salted password hash for use in a definitions file",
          [=, &session] {
            const Json answer = session.client().send(
                "PUT", "/api/auth/hash_password", {{"password", password_or_stdin(o->password)}});
            std::cout << answer.value("ok", "") << "\n";
          })
      ->add_option("password", o->password, "Password; if omitted, it is read from standard input");
}

struct PermissionOptions {
  std::string user, exchange, configure, write, read, limits;
};

void set_limits(Session& session, const std::string& at, const Json& limits) {
  for (const auto& [name, value] : limits.items())
    session.client().send("PUT", at + "/" + encode(name), {{"value", value}});
}

void add_permissions(CLI::App& app, Session& session) {
  auto o = std::make_shared<PermissionOptions>();
  CLI::App* set = add_command_in_vhost(
      app, session, kUserGroup, "set_permissions",
      "Sets the permissions of a user in --vhost, as regular expressions that match "
      "names",
      [=, &session](const std::string& vhost) {
        session.client().send(
            "PUT", path("permissions", vhost, o->user),
            {{"configure", o->configure}, {"write", o->write}, {"read", o->read}});
      });
  set->add_option("user", o->user)->required();
  set->add_option(
         "configure", o->configure,
         "Names that the user may declare and delete; '' matches nothing and '.*' everything")
      ->required();
  set->add_option("write", o->write, "Names that the user may publish to")->required();
  set->add_option("read", o->read, "Names that the user may consume from and bind to")->required();
  add_command_in_vhost(app, session, kUserGroup, "clear_permissions",
                       "Removes the permissions of a user in --vhost",
                       [=, &session](const std::string& vhost) {
                         session.client().remove(path("permissions", vhost, o->user));
                       })
      ->add_option("user", o->user)
      ->required();
  CLI::App* topic = add_command_in_vhost(
      app, session, kUserGroup, "set_topic_permissions",
      "Restricts the routing keys that a user may use on a topic exchange in --vhost",
      [=, &session](const std::string& vhost) {
        session.client().send("PUT", path("topic-permissions", vhost, o->user),
                              {{"exchange", o->exchange}, {"write", o->write}, {"read", o->read}});
      });
  topic->add_option("user", o->user)->required();
  topic->add_option("exchange", o->exchange)->required();
  topic
      ->add_option("write", o->write,
                   "Regular expression for the keys that the user may publish with; {username} and "
                   "{vhost} are expanded")
      ->required();
  topic->add_option("read", o->read, "Regular expression for the keys that the user may bind with")
      ->required();
  CLI::App* clear = add_command_in_vhost(
      app, session, kUserGroup, "clear_topic_permissions",
      "Removes the topic permissions of a user in --vhost",
      [=, &session](const std::string& vhost) {
        const std::string at = path("topic-permissions", vhost, o->user);
        session.client().remove(o->exchange.empty() ? at : at + "/" + encode(o->exchange));
      });
  clear->add_option("user", o->user)->required();
  clear->add_option("exchange", o->exchange, "Remove only the permissions for this exchange")
      ->check(not_empty());
  CLI::App* limits = add_command(app, kUserGroup, "set_user_limits",
                                 "Sets connection and channel limits for a user", [=, &session] {
                                   set_limits(session, path("user-limits", o->user),
                                              json_object("limits", o->limits));
                                 });
  limits->add_option("user", o->user)->required();
  limits
      ->add_option("limits", o->limits,
                   "JSON object, such as '{\"max-connections\": 10, \"max-channels\": 50}'")
      ->required();
  CLI::App* unlimited = add_command(
      app, kUserGroup, "clear_user_limits", "Removes one limit of a user",
      [=, &session] { session.client().remove(path("user-limits", o->user, o->limits)); });
  unlimited->add_option("user", o->user)->required();
  unlimited->add_option("limit", o->limits, "max-connections or max-channels")->required();
}

}  // namespace

void add_user_commands(CLI::App& app, Session& session) {
  add_user_management(app, session);
  add_permissions(app, session);
}

}  // namespace ctl
