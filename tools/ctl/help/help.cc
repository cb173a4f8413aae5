// The first screen of help, and the command `help`, which lists everything else.
#include <algorithm>
#include <iostream>

#include "ctl/command.h"
#include "tarrymq/runtime/text.h"

namespace ctl {

const char* const kFirstHelp =
    R"(Manages a TarryMQ broker, or another broker that has RabbitMQ's HTTP API.
Usage: tarrymqctl [--uri http://USER:PASSWORD@HOST:15672] [-p VHOST] COMMAND ...

  status          Shows the broker's version, counts, memory and disk space
  top             Shows what is wrong, and the failing and busiest queues
  list_queues     Lists the queues
  list_failures   Counts waiting retries and dead letters by cause
  list_messages   Lists those messages
  find            Searches all stored messages for a text
  show_message    Shows a message with its attempts, its error and its body
  retry_messages  Retries waiting or dead messages now
  drop_messages   Erases messages for good
  erase_messages  Erases a person's messages in every state
  pause_queue     Stops the deliveries of a queue
  resume_queue    Starts them again
  protect         Gives queues retries, a circuit breaker and dead-lettering
  queue_settings  Shows the settings that apply to a queue, and their sources
  timeline        Shows what has happened, and who changed what

tarrymqctl COMMAND --help  shows the arguments of a command.
tarrymqctl help WORD       finds tasks and commands, such as backoff, dlq,
                           poison, restore or user; "tasks" lists all tasks.
tarrymqctl help            lists all commands, options and exit statuses.
)";

std::string_view usual_way(std::string_view command) {
  static constexpr std::pair<std::string_view, std::string_view> kOtherWays[] = {
      {"list_delayed", "list_messages"},
      {"delayed_show", "show_message"},
      {"delayed_redeliver", "retry_messages"},
      {"delayed_dead_letter", "dead_letter_messages"},
      {"delayed_drop", "drop_messages"},
      {"purge_group", "drop_messages --group"},
      {"retry", "queue_settings"},
      {"retry_rule", "list_retry_rules"},
      {"retry_rule_set", "protect"},
      {"retry_preview", "protect --dry-run"}};
  for (const auto& [other, usual] : kOtherWays)
    if (other == command) return usual;
  return {};
}

namespace {

/// Returns the command that two words such as "cluster recover" name, or null.
const CLI::App* inner_command(const CLI::App& app, const std::vector<std::string>& words) {
  if (words.size() != 2) return nullptr;
  const CLI::App* found = &app;
  for (const std::string& word : words) {
    const auto named = found->get_subcommands(
        [&word](const CLI::App* command) { return command->check_name(word); });
    if (named.empty()) return nullptr;
    found = named.front();
  }
  return found;
}

bool mentions(const CLI::App& command, const std::string& stem, bool with_options) {
  std::string text = command.get_group();
  std::vector<const CLI::App*> parts = commands_of(command);
  parts.push_back(&command);
  for (const CLI::App* part : parts) {
    text += part->get_display_name(true) + part->get_description();
    if (!with_options) continue;
    for (const CLI::Option* option : part->get_options())
      text += option->get_name(false, true) + " ";
  }
  return tarry::in_lower_case(text).find(stem) != std::string::npos;
}

void print_help(CLI::App& app, const std::vector<std::string>& words) {
  std::string word;
  for (const std::string& one : words) tarry::add_listed(word, tarry::in_lower_case(one), " ");
  if (word.empty() || word == "all" || word == "options") {
    std::cout << app.get_formatter()->make_help(&app, app.get_name(), CLI::AppFormatMode::Normal);
    return;
  }
  if (word == "tasks") {
    std::cout << describe_tasks("");
    return;
  }
  if (const CLI::App* inner = inner_command(app, words)) {
    std::cout << inner->help(app.get_name() + " " + inner->get_parent()->get_name());
    return;
  }
  // Plurals find the same commands as their singulars.
  std::string stem = word;
  for (const std::string_view ending : {"ies", "y", "s"}) {
    if (stem.size() >= ending.size() + 3 && stem.ends_with(ending))
      stem.resize(stem.size() - ending.size());
  }
  const CLI::App* named = nullptr;
  const std::vector<CLI::App*> commands = app.get_subcommands([](CLI::App*) { return true; });
  // Many commands share their options, so those count only if nothing else has the word.
  const bool with_options = std::ranges::none_of(
      commands, [&](const CLI::App* command) { return mentions(*command, stem, false); });
  for (CLI::App* command : commands) {
    if (command->check_name(word)) named = command;
    if (!mentions(*command, stem, with_options)) command->group("");  // Hides it.
  }
  const auto formatter = std::static_pointer_cast<CLI::Formatter>(app.get_formatter());
  const std::string list = formatter->make_subcommands(&app, CLI::AppFormatMode::Normal);
  const std::string tasks = describe_tasks(word);
  if (list.empty() && tasks.empty())
    throw Failure{kExitUsage, "no command concerns '" + word +
                                  "'; tarrymqctl help lists them all, and tarrymqctl help tasks "
                                  "says which one to use"};
  // A word such as "retry" is both a command and a subject.
  if (named != nullptr) std::cout << named->help(app.get_name());
  if (named != nullptr && word.find('_') != std::string::npos) return;
  if (named != nullptr && !tasks.empty()) std::cout << '\n';
  std::cout << tasks << list;
}

}  // namespace

void add_help_command(CommandTree& app) {
  auto words = std::make_shared<std::vector<std::string>>();
  CLI::App* command = add_command(app, "Help", "help",
                                  "Lists all commands, or the tasks and commands for a subject",
                                  [&app, words] { print_help(app, *words); });
  if (!command) return;
  command->add_option("word", *words, "A command, or a subject such as user or circuit breaker");
}

}  // namespace ctl
