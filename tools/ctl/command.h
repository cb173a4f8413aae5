#pragma once

#include <CLI/CLI.hpp>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "ctl/client.h"
#include "ctl/output.h"
#include "tarrymq/runtime/duration.h"

namespace ctl {

/// Holds the global options, and the connection once a command needs it. It does not hold --vhost,
/// which a command receives as an argument.
class Session {
 public:
  Target target;
  std::vector<Target> several;  // all of them, if --uri gives more than one
  std::string cluster;  // names the target in a session that Clusters has made for one of several
  std::string secret_file, owner;
  std::string format_word = "table";
  bool quiet = false, yes = false, no_truncate = false, has_timeout = false;

  Format format() const { return format_word == "json" ? Format::json : Format::table; }
  Client& client();
  /// A line that says what happens, to stderr, so that stdout stays data. Not with --quiet.
  void say(const std::string& line) const;
  void warn(const std::string& line) const;
  /// Puts the cluster before a line, if there are several.
  std::string about(const std::string& line) const {
    return cluster.empty() ? line : cluster + ": " + line;
  }
  /// Prints the rows of a list_* command. On a terminal, it fits them to the width.
  void print_list(Json rows, const std::vector<std::string>& columns) const;
  /// Returns whether confirm() asks the user.
  bool asks() const;
  /// Returns whether confirm() asks or says anything.
  bool announces() const;
  /// Announces an action on many things. On a terminal it asks, and throws Failure unless the user
  /// agrees. `plan` returns words such as "close 3 connections", or "" if nothing is at stake. It
  /// is called only if its result will be shown.
  void confirm(const std::function<std::string()>& plan) const;
  /// Makes the dry run of a request. Returns null if the broker is too old for that, or if the
  /// object is missing, which the request itself then reports.
  Json dry_run(const std::string& method, const std::string& at, const std::string& body);
  /// Says the summary of that dry run after these warnings, and asks as confirm() does. After a
  /// question, the next request does no more than the dry run has said.
  void confirm_dry_run(const Json& dry_run, const Json& warnings);

 private:
  void announce(const std::string& sentence) const;

  std::unique_ptr<Client> client_;
};

/// Selects the vhost that --vhost names, or all vhosts if the option is absent.
struct VhostFilter {
  std::optional<std::string> name;

  bool admits(const std::string& vhost) const { return !name || *name == vhost; }
  /// Returns the rows whose field `key` holds a selected vhost.
  Json select(Json rows, const char* key = "vhost") const;
};
bool has_vhost(Client& client, const std::string& vhost);
/// Returns the path of a route that covers all vhosts or one.
std::string path_in(const VhostFilter& vhosts, std::string_view route);

/// The program with its commands. To build all of them takes several times as long as to run one,
/// so it has only those that a word of the command line names.
class CommandTree : public CLI::App {
 public:
  /// Without `words`, it wants every command.
  explicit CommandTree(std::optional<std::vector<std::string>> words);

  bool wants(std::string_view name) const;
  /// Makes it want the command `name` if it wants `alias`. Call it before the command is added.
  void resolve_alias(std::string_view alias, const char* name);

 private:
  std::optional<std::vector<std::string>> words_;
};

std::vector<CLI::App*> without_nulls(std::vector<CLI::App*> commands);

// Each command is added by one of the next four functions, which decides what --vhost means for it.
// A command either refuses the option or receives its value as a parameter, and the compiler
// rejects a parameter that is not used. `run` throws Failure and prints its results to stdout.
// They return null for a command that the tree does not want.

/// Adds a command that concerns the whole broker and refuses --vhost.
CLI::App* add_command(CommandTree& app, const std::string& group, const std::string& name,
                      const std::string& help, std::function<void()> run);
/// Adds a command that acts on --vhost, which is "/" by default.
CLI::App* add_command_in_vhost(CommandTree& app, Session& session, const std::string& group,
                               const std::string& name, const std::string& help,
                               std::function<void(const std::string& vhost)> run);
/// Adds a command that covers all vhosts unless --vhost narrows it to one.
CLI::App* add_command_across_vhosts(CommandTree& app, Session& session, const std::string& group,
                                    const std::string& name, const std::string& help,
                                    std::function<void(const VhostFilter& vhosts)> run);
/// Adds a command whose argument is the name of a vhost. It refuses a --vhost that differs.
CLI::App* add_command_naming_vhost(CommandTree& app, const std::string& group,
                                   const std::string& name, const std::string& help,
                                   std::function<void(const std::string& vhost)> run);

/// Adds the commands of one group, which share their options. The parameters of `run` choose
/// among the functions above.
template <class Options>
struct Commands {
  CommandTree& app;
  Session& session;
  const char* group;
  std::shared_ptr<Options> options = std::make_shared<Options>();

  CLI::App* add(const char* name, const char* help, void (*run)(Session&, const Options&)) const {
    return add_command(app, group, name, help, [*this, run] { run(session, *options); });
  }
  CLI::App* add(const char* name, const char* help,
                void (*run)(Session&, const std::string& vhost, const Options&)) const {
    return add_command_in_vhost(
        app, session, group, name, help,
        [*this, run](const std::string& vhost) { run(session, vhost, *options); });
  }
  CLI::App* add(const char* name, const char* help,
                void (*run)(Session&, const VhostFilter&, const Options&)) const {
    return add_command_across_vhosts(
        app, session, group, name, help,
        [*this, run](const VhostFilter& vhosts) { run(session, vhosts, *options); });
  }
};

/// A required argument. It replaces {name} in the route, or else it is that field of the body.
struct RequestArgument {
  const char *name, *help = "";
  Json (*read)(const std::string& text) = nullptr;  // Without it, the field is a text.
};
/// Adds a command that only sends a request such as "DELETE policies/{vhost}/{name}". It acts on
/// --vhost if the route has {vhost}.
CLI::App* add_request(CommandTree& app, Session& session, const char* group, const char* name,
                      const char* help, const std::string& request,
                      const std::vector<RequestArgument>& arguments);

/// Returns all commands directly under `app`, and not only the chosen one.
inline std::vector<const CLI::App*> commands_of(const CLI::App& app) {
  return app.get_subcommands({});
}

/// Adds an argument or an option that is required.
CLI::Option* add_required(CLI::App& command, const char* name, std::string& value,
                          const char* help = "");
/// Adds an option that puts its text into `object`, which must outlive the command.
CLI::Option* add_field(CLI::App& command, const char* name, Json& object, const char* key,
                       const char* help);
/// Adds an option whose help shows its present value as the default.
template <class Value>
CLI::Option* add_defaulted(CLI::App& command, const char* name, Value& value, const char* help) {
  return command.add_option(name, value, help)->capture_default_str();
}
/// Adds --owner, which with_owner() and add_request() put into the path of a request.
void add_owner_option(CLI::App& command, Session& session);
std::string with_owner(Session& session, const std::string& at);
/// Puts an example under a command's help.
void add_example(CLI::App& command, const std::string& lines);
/// Refuses an empty value. Use it for options that narrow a selection, where an unset shell
/// variable would otherwise select everything.
CLI::Validator not_empty();
/// Converts a duration such as 30s to a number of units of `unit_ms`, rounding up. It leaves a
/// plain number as it is. Pass it to Option::transform.
CLI::Validator duration_in(uint64_t unit_ms);
/// Does the same with bounds, which count in those units.
CLI::Validator duration_in(uint64_t unit_ms, uint64_t min, uint64_t max);
/// Accepts only a duration with a unit, for options where a plain number would be ambiguous.
CLI::Validator with_unit(const tarry::DurationRule& rule = {});
/// Accepts an instant. It converts a date to ms since 1970, and leaves a duration to the broker's
/// clock. Pass it to Option::transform.
CLI::Validator instant();
/// Converts a rate such as 100/m to a number per second. Pass it to Option::transform.
CLI::Validator per_second();
/// Rewords CLI11's refusal of a value. CLI11 calls an option by its first name, whichever of the
/// `words` was typed, and does not say what it expected of a number or of a missing argument.
std::string refusal_as_typed(const CLI::App& app, std::string text,
                             const std::vector<std::string>& words);
/// Accepts only these words, and suggests the nearest one for any other.
CLI::Validator one_of(const std::vector<std::string>& words);
/// Runs one look. It returns why the broker could not answer, or "", so that a restart or a
/// failover does not end the command.
std::string try_look(const std::function<void()>& look);
/// Returns the state of a job from `path`. It rides out a restart or a failover for as long as
/// --timeout allows, so the caller has to check that the answer is still about its own job.
Json look_at_job(Session& session, const std::string& job, const std::string& path);
/// Reads "3", "true", "{...}" and the like as JSON; what is none is text. For values of policies
/// and parameters.
Json json_or_text(const std::string& text);
/// `text` as a JSON object; Failure that names `what` otherwise.
Json json_object(const std::string& what, const std::string& text);
/// A whole file, "-" is standard input; Failure if it cannot be read.
std::string read_file(const std::string& name);
/// Returns the given password, or else the first line of standard input. A terminal does not echo
/// it.
std::string password_or_stdin(const std::string& given);
/// Sets each of the `limits`, a JSON object, under the path `at`.
void set_limits(Session& session, const std::string& at, const std::string& limits);
/// Returns words such as "import 3 definitions (queues: 3)", or "" if there are none.
std::string import_plan(const Json& definitions, const std::optional<std::string>& vhost);

void add_status_commands(CommandTree& app, Session& session);
void add_audit_command(CommandTree& app, Session& session);
void add_list_commands(CommandTree& app, Session& session);
void add_user_commands(CommandTree& app, Session& session);
void add_oauth_command(CommandTree& app, Session& session);
void add_vhost_commands(CommandTree& app, Session& session);
void add_policy_commands(CommandTree& app, Session& session);
void add_link_commands(CommandTree& app, Session& session);
void add_schedule_commands(CommandTree& app, Session& session);
void add_definition_commands(CommandTree& app, Session& session);
void add_config_commands(CommandTree& app, Session& session);
void add_queue_commands(CommandTree& app, Session& session);
void add_connection_commands(CommandTree& app, Session& session);
void add_retry_commands(CommandTree& app, Session& session);
void add_retry_rule_commands(CommandTree& app, Session& session);
void add_flow_commands(CommandTree& app, Session& session);
void add_alert_commands(CommandTree& app, Session& session);
void add_live_commands(CommandTree& app, Session& session);
void add_message_commands(CommandTree& app, Session& session);
void add_import_command(CommandTree& app, Session& session);
void add_action_commands(CommandTree& app, Session& session);
void add_redrive_commands(CommandTree& app, Session& session);
void add_stream_commands(CommandTree& app, Session& session);
void add_migrate_commands(CommandTree& app, Session& session);
void add_move_command(CommandTree& app, Session& session);
void add_process_commands(CommandTree& app, Session& session);
void add_cluster_commands(CommandTree& app, Session& session);
void add_completion_command(CommandTree& app);
void add_help_command(CommandTree& app);
/// Returns the tasks that people search for with these words, each with the recommended command and
/// its page of the manual, or "" if there is none. Empty words select all tasks.
std::string describe_tasks(std::string_view words);
/// Returns what the manual teaches for the task of this command, or "" if that is the command.
std::string_view usual_way(std::string_view command);
/// What --help prints. It fits a screen of 80 by 24.
extern const char* const kFirstHelp;

}  // namespace ctl
