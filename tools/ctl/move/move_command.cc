// The options of `tarrymqctl move_from`.
#include "ctl/move/leftovers.h"
#include "ctl/move/move.h"
#include "ctl/move/shovels.h"
#include "ctl/terminal.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

/// Splits the old broker's URI into its address, its vhost and the defaults for its HTTP API.
OldAddress read_old_uri(std::string_view text, VhostFilter& vhosts, Target& api) {
  const auto uri = tarry::Uri::parse(text, tarry::kBrokerForm);
  if (!uri) throw Failure{kExitUsage, "the old broker's URI: " + uri.error()};
  const size_t server = uri->shown.find("//") + 2;
  OldAddress old{uri->shown.substr(0, uri->shown.find('/', server)), uri->query};
  if (old.server.size() == server && !uri->user)
    throw Failure{kExitUsage, "the old broker must have the form amqp://user:password@host:5672"};
  if (uri->tls) {
    api.scheme = "https";
    api.port = 15671;
  }
  api.host = uri->where.host;
  api.user = uri->user.value_or(api.user);
  api.password = uri->password.value_or(api.password);
  if (uri->user && !uri->password) api.password = password_or_stdin("");
  if (uri->user) old.server.insert(server, encode(api.user) + ":" + encode(api.password) + "@");
  if (!uri->vhost) return old;
  if (!vhosts.admits(*uri->vhost))
    throw Failure{kExitUsage, "the old broker's URI names another vhost than --vhost"};
  vhosts.name = uri->vhost;
  return old;
}

void remove_links_of_move(Session& session, const VhostFilter& vhosts, const MoveOptions& options,
                          const Target& api) {
  Client& here = session.client();
  if (!empties_outbox(here, vhosts)) {
    end_moves_here(here, vhosts);
  } else if (options.from.empty()) {
    throw Failure{kExitUsage,
                  "the old broker hands over its jobs to these links, and has to stop that first; "
                  "name it as you did for the move, or if it is gone, use delete_shovel"};
  } else {
    Client there(api);
    HandOvers hand_overs(there, here, vhosts);
    hand_overs.enable();
    hand_overs.end(std::chrono::seconds(session.target.timeout_s));
  }
  session.say("the links of the move are removed");
}

void move_from(Session& session, VhostFilter vhosts, const MoveOptions& options) {
  Target api;
  api.option = "--management";
  api.ca_file = session.target.ca_file;
  api.insecure = session.target.insecure;
  api.timeout_s = session.target.timeout_s;
  if (options.from.empty() && !options.remove_links)
    throw Failure{kExitUsage, "move_from needs the old broker, as in amqp://user:password@old"};
  const OldAddress old =
      options.from.empty() ? OldAddress() : read_old_uri(options.from, vhosts, api);
  if (tarry::in_lower_case(options.management).starts_with("http://")) api.port = Target().port;
  if (!options.management.empty()) api.read_uri(options.management);
  if (options.remove_links) return remove_links_of_move(session, vhosts, options, api);
  if (!options.dry_run && has_token(session.target.password) &&
      is_by_token(session.client().get("/api/whoami"))) {
    throw Failure{kExitForbidden,
                  "nothing was changed, because the links of a move have all rights and would "
                  "outlive the token; log in as a local administrator, whom add_user can create "
                  "and auth_backends must allow"};
  }
  run_move(session, options, old, vhosts, api);
}

}  // namespace

void add_move_command(CommandTree& app, Session& session) {
  auto o = std::make_shared<MoveOptions>();
  CLI::App* command = add_command_across_vhosts(
      app, session, "Definitions", "move_from",
      "Moves in from a running RabbitMQ, LavinMQ or TarryMQ: copies its definitions, brings "
      "each queue's messages to its readers here, and shows what is left there until all has moved",
      [=, &session](const VhostFilter& vhosts) { move_from(session, vhosts, *o); });
  if (!command) return;
  command->add_option("old", o->from,
                      "The old broker as this broker reaches it: amqp://user:password@host:port. "
                      "Add /vhost to move only that one. Omit the password to type it");
  command
      ->add_option("--management", o->management,
                   "Its HTTP API as tarrymqctl reaches it; by default port 15672 of that host, "
                   "or https and port 15671 for amqps, with the same login")
      ->check(not_empty());
  command
      ->add_option("--drain", o->drain,
                   "Move this queue's messages at once, although it has no reader here; repeat "
                   "the option for several queues")
      ->allow_extra_args(false);
  command
      ->add_option("--wait-queue", o->wait,
                   "Let this queue's messages fall due on the old broker, although it has had a "
                   "reader; repeat the option for several queues")
      ->allow_extra_args(false);
  command
      ->add_option("--leave", o->leave,
                   "Be done although this stays on the old broker, such as queue:events for its "
                   "messages, exchange:NAME for its bindings, policy:NAME or shovel:NAME; repeat "
                   "the option for several")
      ->check(check_leftover_name)
      ->allow_extra_args(false);
  command->add_flag("--accept-differences", o->accept_differences,
                    "Go on although the settings of a queue here can lose messages");
  command
      ->add_option("--settle", o->settle_ms,
                   "How long the old broker must stay unused, such as 10m; by default 30s. It must "
                   "exceed the lag of its statistics and the pauses of clients that reconnect")
      ->transform(duration_in(1))
      ->transform(with_unit())
      ->check(CLI::Range(100, INT32_MAX));
  CLI::Option* dry_run = command->add_flag(
      "--dry-run", o->dry_run, "Show what would be copied and what is there, and change nothing");
  CLI::Option* keep =
      command->add_flag("--keep-links", o->keep_links, "Leave the links in place when it is done");
  command->add_flag("--remove-links", o->remove_links, "Only remove the links of an earlier run")
      ->excludes(dry_run, keep);
  add_example(*command,
              "  tarrymqctl move_from amqp://admin:secret@old --management http://old:15672");
}

}  // namespace ctl
