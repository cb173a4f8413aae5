// tarrymqctl: operations on a broker over its HTTP API. A command is a name, its arguments and
// options.
#include <algorithm>
#include <cstdio>
#include <cstdlib>

#include "ctl/command.h"
#include "ctl/spelling.h"
#include "ctl/terminal.h"
#include "tarrymq/io/privacy.h"
#include "tarrymq/runtime/shell_word.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/version.h"

namespace {

constexpr const char* kFooter =
    "Examples:\n"
    "  $ tarrymqctl find 4711\n"
    "  $ tarrymqctl list_queues name messages consumers\n"
    "  $ tarrymqctl list_queues --help\n"
    "  $ tarrymqctl -p myvhost set_policy short '^tmp\\.' '{\"max-length\": 1000}'\n"
    "  $ tarrymqctl --uri https://ops:secret@mq.example:15671 list_connections\n\n"
    "By default, tarrymqctl connects to 127.0.0.1:15672 as guest. You can set TARRYMQCTL_URI "
    "instead of\n"
    "--uri, and TARRYMQCTL_PASSWORD instead of --password.\n\n"
    "Exit status: 0 success, 1 the broker refused the request or you answered no, 2 usage error,\n"
    "3 the broker is unreachable or timed out, 4 login failed or permission denied, 5 not found.";

void add_options(CLI::App& app, ctl::Session& session) {
  using ctl::Session;
  app.add_option("--uri")
      ->description(
          "Address of the HTTP API: http://user:password@host:port (or https://); top, find and "
          "list_failures take several, with commas between them")
      ->type_name("TEXT")
      ->take_all()
      ->envname("TARRYMQCTL_URI");
  app.add_option("-H,--hostname", session.target.host, "Host name; overrides the one in --uri");
  app.add_option("-P,--port", session.target.port, "Port of the HTTP API")
      ->check(CLI::Range(1, 65535));
  app.add_option("-u,--user", session.target.user, "User name");
  app.add_option("--password", session.target.password, "Password, or an OAuth access token")
      ->envname("TARRYMQCTL_PASSWORD");
  app.add_option(
         "--secret-file", session.secret_file,
         "File with the cluster's secret, which the cluster commands then use instead of a login")
      ->envname("TARRYMQCTL_SECRET_FILE")
      ->check(ctl::not_empty());
  app.add_option("--cacert", session.target.ca_file,
                 "PEM file with the CA certificates to trust for https");
  app.add_flag("--insecure", session.target.insecure,
               "Do not verify the https certificate of the broker");
  app.add_option("-p,--vhost")
      ->description("Virtual host to act on; the help of each command says how it applies")
      ->type_name("TEXT")
      ->default_str("/")
      ->check(ctl::not_empty());
  app.add_option("-f,--format", session.format_word, "Output format")
      ->check(ctl::one_of({"table", "json"}))
      ->capture_default_str();
  app.add_flag("-q,--quiet,-s,--silent", session.quiet,
               "Print only results, without table headers or status messages");
  app.add_flag("-y,--yes", session.yes, "Do not ask before acting on many connections or messages");
  app.add_flag("--no-truncate", session.no_truncate,
               "Do not cut long texts in lists to the width of the terminal");
  app.add_option("--timeout", session.target.timeout_s,
                 "How long to wait for each response, or for a cluster to reach the requested "
                 "state, in seconds or such as 5m")
      ->transform(ctl::duration_in(1000, 1, 86400))
      ->capture_default_str();
}

void add_commands(ctl::CommandTree& app, ctl::Session& session) {
  ctl::add_status_commands(app, session);
  ctl::add_audit_command(app, session);
  ctl::add_live_commands(app, session);
  ctl::add_message_commands(app, session);
  ctl::add_import_command(app, session);
  ctl::add_action_commands(app, session);
  ctl::add_list_commands(app, session);
  ctl::add_queue_commands(app, session);
  ctl::add_retry_rule_commands(app, session);
  ctl::add_retry_commands(app, session);
  ctl::add_flow_commands(app, session);
  ctl::add_alert_commands(app, session);
  ctl::add_redrive_commands(app, session);
  ctl::add_stream_commands(app, session);
  ctl::add_migrate_commands(app, session);
  ctl::add_process_commands(app, session);
  ctl::add_cluster_commands(app, session);
  ctl::add_connection_commands(app, session);
  ctl::add_user_commands(app, session);
  ctl::add_oauth_command(app, session);
  ctl::add_vhost_commands(app, session);
  ctl::add_policy_commands(app, session);
  ctl::add_link_commands(app, session);
  ctl::add_schedule_commands(app, session);
  ctl::add_definition_commands(app, session);
  ctl::add_move_command(app, session);
  ctl::add_config_commands(app, session);
  ctl::add_completion_command(app);
  ctl::add_help_command(app);
}

/// The URI first, then what the other options say over it.
ctl::Target target_at(const CLI::App& app, const ctl::Target& said, const std::string& uri) {
  ctl::Target target;
  target.ca_file = said.ca_file;
  target.insecure = said.insecure;
  target.timeout_s = said.timeout_s;
  target.read_uri(uri);
  if (app.count("--hostname") > 0) target.host = said.host;
  if (app.count("--port") > 0) target.port = said.port;
  if (app.count("--user") > 0) target.user = said.user;
  if (app.count("--password") > 0) target.password = said.password;
  return target;
}

/// A password or a path may have a comma, so only one before a scheme ends an address. White space
/// does so too.
std::vector<std::string> given_uris(const CLI::App& app) {
  constexpr std::string_view kBetween = ", \t\n";
  std::vector<std::string> uris;
  for (const std::string& list : app.get_option("--uri")->results()) {
    size_t begin = 0;
    for (size_t end = list.find_first_of(kBetween, list.find_first_not_of(kBetween));
         end != std::string::npos;) {
      const size_t next = std::min(list.find_first_not_of(kBetween, end), list.size());
      const std::string rest = tarry::in_lower_case(list.substr(next));
      if (rest.empty() || rest.starts_with("http://") || rest.starts_with("https://")) {
        uris.push_back(list.substr(begin, end - begin));
        begin = next;
      }
      end = list.find_first_of(kBetween, next);
    }
    if (begin == 0 || begin < list.size()) uris.push_back(list.substr(begin));
  }
  return uris;
}

void resolve_target(CLI::App& app, ctl::Session& session) {
  session.has_timeout = app.count("--timeout") > 0;
  const std::vector<std::string> uris = given_uris(app);
  if (uris.size() == 1 && !uris.front().empty())
    session.target = target_at(app, session.target, uris.front());
  if (uris.size() < 2) return;
  const std::string command = app.get_subcommands().front()->get_name();
  if (command == "help" || command == "completion" || command == "convert_config") return;
  if (command != "top" && command != "find" && command != "list_failures") {
    throw ctl::Failure{
        ctl::kExitUsage,
        command + " takes one address, but got " + std::to_string(uris.size()) +
            "; choose one with --uri. Only top, find and list_failures take several."};
  }
  if (app.count("--hostname") + app.count("--port") > 0)
    throw ctl::Failure{ctl::kExitUsage, "--hostname and --port cannot go with several addresses"};
  for (const std::string& uri : uris) {
    if (uri.empty()) throw ctl::Failure{ctl::kExitUsage, "--uri: one of the addresses is empty"};
    session.several.push_back(target_at(app, session.target, uri));
  }
}

/// A second address that lacks its --uri is an unexpected word, which the error repeats.
std::string without_passwords(std::string text, const std::vector<std::string>& words) {
  for (const std::string& word : words) {
    if (const size_t at = text.find(word); at != std::string::npos)
      text.replace(at, word.size(), ctl::has_token(word) ? "***" : ctl::without_password(word));
  }
  return text;
}

bool takes_value(const CLI::App& app, const std::string& option_name) {
  const CLI::Option* option = app.get_option_no_throw(option_name);
  if (option != nullptr) return option->get_items_expected_max() > 0;
  const auto commands = ctl::commands_of(app);
  return std::any_of(commands.begin(), commands.end(),
                     [&](const CLI::App* command) { return takes_value(*command, option_name); });
}

/// CLI11 would take an empty number as one that was not given, which often means no limit.
void refuse_empty_numbers(CLI::App& app) {
  for (CLI::Option* option : app.get_options()) {
    const std::string type = option->get_type_name();
    if (type.starts_with("INT") || type.starts_with("UINT") || type.starts_with("FLOAT"))
      option->check(ctl::not_empty());
  }
  for (CLI::App* command : app.get_subcommands([](CLI::App*) { return true; }))
    refuse_empty_numbers(*command);
}

/// Looks in a command and in those above it.
const CLI::Option* find_option(const CLI::App& command, const std::string& word) {
  if (!word.starts_with("--")) return nullptr;
  const CLI::Option* option = command.get_option_no_throw(word.substr(0, word.find('=')));
  if (option != nullptr || command.get_parent() == nullptr) return option;
  return find_option(*command.get_parent(), word);
}

/// An empty shell variable leaves no word, and the option before it would then take the next
/// option, such as --dry-run, as its value.
void refuse_options_as_values(const CLI::App& app, const std::vector<std::string>& words) {
  const CLI::App* command = &app;
  for (size_t i = 0; i + 1 < words.size() && words[i] != "--"; ++i) {
    for (const CLI::App* inner : ctl::commands_of(*command)) {
      if (inner->check_name(words[i])) command = inner;
    }
    const CLI::Option* option = find_option(*command, words[i]);
    if (option == nullptr || option->get_items_expected_max() == 0 ||
        words[i].find('=') != std::string::npos)
      continue;
    if (find_option(*command, words[++i]) == nullptr) continue;
    throw ctl::Failure{ctl::kExitUsage, words[i - 1] + " needs a value, but the option " +
                                            words[i] +
                                            " follows; if that is the value, join the two with ="};
  }
}

/// Returns the arguments in the reverse order that CLI11 wants. CLI11 would take the word after
/// `--vhost=` as the value, so such an option is split into its name and an empty value.
std::vector<std::string> arguments_to_parse(const CLI::App& app,
                                            const std::vector<std::string>& given) {
  std::vector<std::string> words;
  bool options_ended = false;
  for (size_t i = 1; i < given.size(); ++i) {
    const std::string& word = given[i];
    const std::string name = word.substr(0, word.find('='));
    options_ended = options_ended || word == "--";
    if (!options_ended && word.starts_with("--") && word == name + "=" && takes_value(app, name))
      words.insert(words.end(), {name, ""});
    else
      words.push_back(word);
  }
  refuse_options_as_values(app, words);
  std::reverse(words.begin(), words.end());
  return words;
}

std::string unknown_command(const CLI::App& app, const std::string& word) {
  std::vector<std::string> names;
  for (const CLI::App* command : ctl::commands_of(app)) {
    names.push_back(command->get_name());
    names.insert(names.end(), command->get_aliases().begin(), command->get_aliases().end());
  }
  const std::string nearest = ctl::nearest_name(word, names);
  if (nearest.empty() && app.get_parent() == nullptr && !word.empty() &&
      !ctl::describe_tasks(word).empty())
    return "unknown command '" + word + "'; to see how to do that, run: tarrymqctl help " +
           tarry::shell_argument(word);
  return "unknown command '" + word + "'; " +
         (nearest.empty()
              ? (app.get_parent() == nullptr ? "tarrymqctl help"
                                             : "tarrymqctl " + app.get_name() + " --help") +
                    " lists all commands"
              : "did you mean '" + nearest + "'?");
}

std::string unknown_command(const std::string& word) {
  ctl::CommandTree all(std::nullopt);
  ctl::Session unused;
  add_commands(all, unused);
  return unknown_command(all, word);
}

/// Names the unknown command, or an unknown option that resembles a known one. Otherwise it returns
/// "", and CLI11's own message applies.
std::string misspelling(const CLI::App& app) {
  std::vector<const CLI::Option*> options = app.get_options();
  const std::vector<CLI::App*> chosen = app.get_subcommands();
  for (const CLI::App* command : chosen) {
    for (const CLI::Option* option : command->get_options()) options.push_back(option);
    for (const CLI::App* inner : command->get_subcommands()) {
      for (const CLI::Option* option : inner->get_options()) options.push_back(option);
    }
  }
  std::vector<std::string> names;
  for (const CLI::Option* option : options)
    names.insert(names.end(), option->get_lnames().begin(), option->get_lnames().end());
  const CLI::App* group = chosen.empty() ? nullptr : chosen.front();
  const bool lacks_command =
      !group || (!ctl::commands_of(*group).empty() && group->get_subcommands().empty());
  for (const std::string& word : app.remaining()) {
    if (lacks_command && !word.starts_with('-'))
      return group ? unknown_command(*group, word) : unknown_command(word);
    if (!word.starts_with("--")) continue;
    const std::string name = word.substr(0, word.find('='));
    const std::string nearest = ctl::nearest_name(name.substr(2), names);
    if (!nearest.empty() && "--" + nearest != name)
      return "unknown option '" + name + "'; did you mean '--" + nearest + "'?";
  }
  return "";
}

/// Lets the broker's refusal of a field, such as "'rate' must be", name the option among `words`
/// that has set it.
void name_option_in(std::string& refusal, const std::vector<std::string>& words) {
  for (const std::string& word : words) {
    if (!word.starts_with("--")) continue;
    const std::string option = word.substr(0, word.find('=')), name = option.substr(2);
    std::string field = option == "--for" ? "duration" : option == "--from" ? "offset" : name;
    std::ranges::replace(field, '-', '_');
    for (const std::string& key : {name, field}) {
      if (const size_t at = refusal.find("'" + key + "' must"); at != std::string::npos)
        refusal.replace(at, key.size() + 2, option);
    }
  }
}

int report_failure(const ctl::Failure& failure) {
  std::fflush(stdout);
  std::fprintf(stderr, "tarrymqctl: %s\n", ctl::printable(failure.line).c_str());
  return failure.code;
}

}  // namespace

int main(int argc, char** argv) {
  const std::vector<std::string> words = tarry::take_arguments(argc, argv);
  const bool lists_commands = std::ranges::any_of(
      words, [](const std::string& word) { return word == "help" || word == "completion"; });
  ctl::CommandTree app(lists_commands ? std::nullopt : std::optional(words));
  app.set_version_flag("--version", std::string("tarrymqctl ") + tarry::kBuild);
  app.require_subcommand(1);
  app.fallthrough();  // options may stand behind the command, too
  app.footer(kFooter);
  app.get_formatter()->column_width(34);
  ctl::Session session;
  add_options(app, session);
  // Callbacks run within parse(), after all options are known; the first thing that happens then is
  // this.
  app.parse_complete_callback([&] { resolve_target(app, session); });
  add_commands(app, session);
  refuse_empty_numbers(app);
  try {
    app.parse(arguments_to_parse(app, words));
  } catch (const CLI::ParseError& error) {
    const bool asked = error.get_exit_code() == static_cast<int>(CLI::ExitCodes::Success);
    const std::string misspelt = asked ? "" : without_passwords(misspelling(app), words);
    if (!misspelt.empty()) return report_failure({ctl::kExitUsage, misspelt});
    const bool lacks_command = app.get_subcommands().empty();
    if (lacks_command && (error.get_name() == "CallForHelp" || argc == 1))
      std::fputs(ctl::kFirstHelp, asked ? stdout : stderr);
    else if (asked)
      (void)app.exit(error);
    else
      (void)app.exit(
          CLI::Error(error.get_name(), ctl::printable(ctl::refusal_as_typed(
                                           app, without_passwords(error.what(), words), words))));
    return asked ? ctl::kExitWell : ctl::kExitUsage;
  } catch (ctl::Failure& failure) {
    name_option_in(failure.line, words);
    if (failure.line.ends_with("no vhost '/'") && app.count("--vhost") == 0)
      failure.line += "; choose one of list_vhosts with --vhost";
    return report_failure(failure);
  } catch (const std::exception& error) {
    return report_failure({ctl::kExitRefused, std::string("unexpected response: ") + error.what()});
  }
  return std::fflush(stdout) == 0 ? ctl::kExitWell : ctl::kExitRefused;
}
