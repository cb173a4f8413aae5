// Connections of clients.
#include "ctl/command.h"

namespace ctl {
namespace {

struct ConnectionOptions {
  std::string name, user;
  std::string reason = "closed by tarrymqctl";
};

std::string closing_path(const std::string& name, const ConnectionOptions& o) {
  return with_query(path("connections", name), {{"reason", o.reason}});
}

std::vector<std::string> selected_connections(Session& session, const VhostFilter& vhosts,
                                              const ConnectionOptions& o) {
  std::vector<std::string> names;
  for (const Json& connection :
       vhosts.select(session.client().get("/api/connections", {{"columns", "name,user,vhost"}}))) {
    if (o.user.empty() || at_path(connection, "user") == o.user)
      names.push_back(connection.value("name", ""));
  }
  return names;
}

void close_all_connections(Session& session, const VhostFilter& vhosts,
                           const ConnectionOptions& o) {
  const std::vector<std::string> names = selected_connections(session, vhosts, o);
  session.confirm([&] {
    if (names.empty()) return std::string();
    return "close " + counted(names.size(), "connection") +
           (o.user.empty() ? "" : " of user '" + o.user + "'") +
           (vhosts.name ? " in vhost '" + *vhosts.name + "'" : " in all vhosts");
  });
  size_t closed = 0, refused = 0;
  std::optional<Failure> refusal;
  {
    ProgressBar bar("close");
    for (size_t i = 0; i < names.size(); ++i) {
      bar.show(i, names.size());
      try {
        session.client().remove(closing_path(names[i], o));
        ++closed;
      } catch (const Failure& failure) {
        if (failure.code == kExitUnreachable) throw;
        if (failure.code == kExitNotFound) continue;  // The client has left meanwhile.
        ++refused;
        refusal = failure;
      }
    }
  }
  if (session.format() == Format::json) print_object(Json{{"closed", closed}}, Format::json);
  session.say(counted(closed, "connection") + " closed");
  if (refusal) {
    throw Failure{refusal->code,
                  "could not close " + counted(refused, "connection") + ": " + refusal->line};
  }
}

void close_connection(Session& session, const VhostFilter& vhosts, const ConnectionOptions& o) {
  if (vhosts.name) {
    const Json connection = session.client().get(path("connections", o.name));
    if (!vhosts.admits(connection.value("vhost", "")))
      throw Failure{kExitNotFound,
                    "no connection '" + o.name + "' in vhost '" + *vhosts.name + "'"};
  }
  session.client().remove(closing_path(o.name, o));
}

}  // namespace

void add_connection_commands(CommandTree& app, Session& session) {
  const Commands<ConnectionOptions> commands{app, session, "Connections"};
  const auto& o = commands.options;
  CLI::App* close = commands.add("close_connection", "Closes one connection", close_connection);
  if (close) {
    add_required(*close, "name", o->name, "Connection name, as list_connections shows it");
    add_defaulted(*close, "reason", o->reason, "Reason that is sent to the client");
  }
  CLI::App* all = commands.add("close_all_connections",
                               "Closes all connections, or those of a user or of --vhost",
                               close_all_connections);
  if (all) {
    add_defaulted(*all, "reason", o->reason, "Reason that is sent to the clients");
    all->add_option("--of-user", o->user, "Close only the connections of this user")
        ->check(not_empty());
  }
}

}  // namespace ctl
