// The first screen of help, and the command `help`, which lists everything else.
#include <iostream>

#include "ctl/command.h"
#include "tarrymq/runtime/lower_case.h"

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
  drop_messages   Deletes waiting or dead messages for good
  pause_queue     Stops the deliveries of a queue
  resume_queue    Starts them again
  protect         Gives queues retries, a dead-letter queue and a breaker
  timeline        Shows what has happened, and who changed what

tarrymqctl COMMAND --help  shows the arguments of a command.
tarrymqctl help WORD       lists the commands for a subject, such as user,
                           stream, shovel, policy or cluster.
tarrymqctl help            lists all commands, options and exit statuses.
)";

namespace {

void print_help(CLI::App& app, const std::string& word) {
  if (word.empty() || word == "all" || word == "options") {
    std::cout << app.get_formatter()->make_help(&app, app.get_name(), CLI::AppFormatMode::Normal);
    return;
  }
  // Plurals find the same commands as their singulars.
  std::string stem = word;
  for (const std::string_view ending : {"ies", "y", "s"}) {
    if (stem.size() >= ending.size() + 3 && stem.ends_with(ending))
      stem.resize(stem.size() - ending.size());
  }
  const CLI::App* named = nullptr;
  for (CLI::App* command : app.get_subcommands([](CLI::App*) { return true; })) {
    if (command->check_name(word)) named = command;
    std::string text = command->get_group();
    std::vector<CLI::App*> parts = command->get_subcommands([](CLI::App*) { return true; });
    parts.push_back(command);
    for (const CLI::App* part : parts)
      text += part->get_display_name(true) + part->get_description();
    if (tarry::in_lower_case(text).find(stem) == std::string::npos)
      command->group("");  // Hides it.
  }
  const auto formatter = std::static_pointer_cast<CLI::Formatter>(app.get_formatter());
  const std::string list = formatter->make_subcommands(&app, CLI::AppFormatMode::Normal);
  if (list.empty())
    throw Failure{kExitUsage, "no command concerns '" + word + "'; tarrymqctl help lists them all"};
  // A word such as "retry" is both a command and a subject.
  if (named != nullptr) std::cout << named->help(app.get_name());
  if (named == nullptr || word.find('_') == std::string::npos) std::cout << list;
}

}  // namespace

void add_help_command(CLI::App& app) {
  auto word = std::make_shared<std::string>();
  add_command(app, "Help", "help", "Lists all commands, or those that concern a word",
              [&app, word] { print_help(app, tarry::in_lower_case(*word)); })
      ->add_option("word", *word, "A command, or a subject such as user or stream");
}

}  // namespace ctl
