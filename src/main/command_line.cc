#include "main/command_line.h"

#include <stdlib.h>
#include <unistd.h>

#include <CLI/CLI.hpp>

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/version.h"

namespace tarry {
namespace {

constexpr std::string_view kConfigVariable = "TARRYMQ_CONFIG";
constexpr char kSettingsGroup[] = "Settings";

std::string describe(const SettingRow& row) {
  std::string text(row.text);
  text += "\nAllowed: " + setting_allowed(row);
  if (!row.unit.empty()) text += " (" + std::string(row.unit) + ")";
  std::string standard(row.default_text);
  return text + ". Default: " + (standard.empty() ? "\"\"" : standard);
}

/// `text` is CLI11's message.
std::string refusal_of_flags(const CLI::App& app, const std::string& text) {
  for (const std::string& word : app.remaining()) {
    const std::string flag = word.substr(0, word.find('='));
    const SettingRow* nearest =
        flag.starts_with("--") ? nearest_setting_row(flag.substr(2)) : nullptr;
    if (nearest != nullptr)
      return "unknown flag " + flag + ": did you mean --" + setting_flag(*nearest) + "?";
  }
  return text.substr(0, text.find('\n'));
}

/// Returns a flag that would take the demo to real data or beyond this machine, or "".
std::string flag_against_demo(const CLI::App& app) {
  for (const CLI::Option* given : app.parse_order()) {
    std::string flag = given->get_name();
    if (given->get_group() != kSettingsGroup && flag != "--demo") return flag;
    for (const char* start : {"--data-dir", "--bind", "--etcd-", "--cluster-"}) {
      if (flag.starts_with(start)) return flag;
    }
  }
  return {};
}

}  // namespace

CommandLine read_command_line(int argc, const char* const* argv) {
  CommandLine result;
  result.flags.source = "the command line";
  CLI::App app(std::string("TarryMQ ") + kVersion +
                   ": an AMQP 0-9-1 broker whose queues retry by themselves",
               "tarrymq");
  app.set_help_flag("--help", "Print this help and exit");
  app.set_version_flag("--version", std::string("tarrymq ") + kBuild);
  app.get_formatter()->column_width(32);  // help2man needs two spaces before a description
  app.footer(
      "Every setting can also be given as an environment variable (TARRYMQ_DATA_DIR for "
      "--data-dir)\n"
      "or in the settings file (data_dir). Flags override environment variables, which override "
      "the file.\n\n"
      "The exit status is 0 after a clean stop, 1 if something failed while the broker ran or "
      "stopped,\n"
      "and 2 if it could not start (for example, a bad setting, or a port or data directory in "
      "use).");
  if (const char* path = ::getenv(std::string(kConfigVariable).c_str())) result.config_path = path;
  app.add_option("--config", result.config_path,
                 "TOML file to read settings from (or set TARRYMQ_CONFIG)")
      ->type_name("FILE");
  bool demo = false;
  app.add_flag("--demo", demo,
               "Show retries and an outage on a temporary broker, and exit. It takes settings only "
               "from flags, and keeps its data in TMPDIR");
  bool print_config = false;
  app.add_flag("--print-config", print_config, "Print a settings file with all defaults and exit");
  bool print_url = false;
  app.add_flag("--print-url", print_url,
               "Print the URL of the HTTP API under these settings, if it has a port, and exit");
  bool print_login = false;
  app.add_flag("--print-login", print_login,
               "Print the default user and its password under these settings, and exit");
  app.add_flag("--announce-as-rabbitmq", result.announce_as_rabbitmq,
               "Also print the lines that tools wait for in RabbitMQ's output, once clients are "
               "served and load_definitions has finished");
  bool leaves = false, sets_aside = false;
  CLI::Option* leave = app.add_flag(
      "--leave-cluster", leaves,
      "Make the data directory of a stopped cluster node an ordinary one with the same data, and "
      "exit");
  CLI::Option* aside = app.add_flag(
      "--set-data-aside", sets_aside,
      "Move the data of a stopped broker into the subdirectory set-aside, so that it can join a "
      "cluster as a new node, and exit");
  leave->excludes(aside)->disable_flag_override();
  aside->disable_flag_override();
  const CLI::Option* going_back =
      app.add_option(
             "--check-going-back", result.older_version,
             "Say whether an older version such as 0.21 can use the data directory, and exit, "
             "with 1 if it cannot. The broker may be running")
          ->type_name("VERSION")
          ->excludes(leave, aside);
  app.add_flag("--accept-journal-loss", result.accept_journal_loss,
               "Start although journal files are missing. Their messages are lost, and messages "
               "that they settled are delivered again");

  auto rows = setting_rows();
  std::vector<std::string> values(rows.size());
  std::vector<CLI::Option*> options(rows.size());
  for (size_t i = 0; i < rows.size(); ++i) {
    options[i] = app.add_option("--" + setting_flag(rows[i]), values[i], describe(rows[i]));
    options[i]
        ->type_name("VALUE")
        ->multi_option_policy(CLI::MultiOptionPolicy::TakeLast)
        ->group(kSettingsGroup);
  }
  try {
    app.parse(argc, argv);
  } catch (const CLI::ParseError& error) {  // the library's only way to report
    std::ostringstream out, err;
    bool well = app.exit(error, out, err) == 0;
    result.action = well ? CommandLine::Action::exit_well : CommandLine::Action::exit_badly;
    result.output =
        well ? out.str() : "tarrymq: " + printable(refusal_of_flags(app, err.str())) + "\n";
    return result;
  }
  if (leaves) result.action = CommandLine::Action::leave_cluster;
  if (sets_aside) result.action = CommandLine::Action::set_data_aside;
  if (going_back->count() > 0) result.action = CommandLine::Action::check_going_back;
  if (print_url) result.action = CommandLine::Action::print_url;
  if (print_login) result.action = CommandLine::Action::print_login;
  if (print_config) {
    result.action = CommandLine::Action::exit_well;
    result.output = render_settings_toml();
  }
  if (demo) {
    const std::string flag = flag_against_demo(app);
    result.action = flag.empty() ? CommandLine::Action::demo : CommandLine::Action::exit_badly;
    result.output = "tarrymq: " + flag +
                    " cannot be used with --demo, which runs a single broker on 127.0.0.1 with "
                    "temporary data in TMPDIR\n";
  }
  for (size_t i = 0; i < rows.size(); ++i) {
    if (options[i]->count() > 0) result.flags.values.emplace_back(rows[i].name, values[i]);
  }
  return result;
}

Result<Settings, SettingError> load_settings(const CommandLine& command_line) {
  std::vector<SettingLayer> layers;
  if (!command_line.config_path.empty()) {
    auto file = read_settings_file(command_line.config_path);
    if (!file) return file.error();
    layers.push_back(std::move(*file));
  }
  std::vector<std::string> unknown;
  layers.push_back(read_settings_environment(environ, unknown));
  layers.push_back(command_line.flags);
  std::vector<std::string> warnings;
  for (const auto& name : unknown) {
    if (name == kConfigVariable) continue;
    const SettingRow* nearest = nearest_setting_row(name.substr(name.find('_') + 1));
    warnings.push_back(
        name + " in the environment is no setting that the broker knows, so it is ignored" +
        (nearest == nullptr ? "" : "; did you mean " + setting_environment_name(*nearest) + "?"));
  }
  auto lowest = read_rabbitmq_environment(environ, layers, warnings);
  if (!lowest) return lowest.error();
  layers.insert(layers.begin(), std::move(*lowest));
  for (const std::string& warning : warnings) log_for("main")->warn("{}", warning);
  auto settings = resolve_settings(layers);
  if (settings) settings->accept_journal_loss = command_line.accept_journal_loss;
  return settings;
}

}  // namespace tarry
