// Converts the settings of other brokers. It needs no broker.
#include <iostream>

#include "ctl/command.h"
#include "tarrymq/runtime/utf16.h"
#include "tarrymq/settings/foreign_config.h"

namespace ctl {
namespace {

void print_converted_config(const Session& session, const std::vector<std::string>& files) {
  std::string text;
  for (const std::string& file : files) {
    const std::string bytes = read_file(file);
    const std::string part = tarry::utf8_from_utf16(bytes).value_or(bytes);
    if (const auto alone = tarry::convert_config(part); !alone)
      throw Failure{kExitUsage, "cannot convert " + file + ": " + alone.error().line};
    text += part + "\n";
  }
  const auto converted = tarry::convert_config(text);
  if (!converted)
    throw Failure{kExitUsage, "cannot convert the files together: " + converted.error().line};
  if (session.format() == Format::json)
    return print_object({{"toml", converted->toml}, {"remarks", converted->remarks}}, Format::json);
  std::cout << converted->toml << std::flush;
  for (const std::string& remark : converted->remarks) session.say(remark);
}

}  // namespace

void add_config_commands(CommandTree& app, Session& session) {
  auto files = std::make_shared<std::vector<std::string>>();
  CLI::App* convert = add_command(app, "Definitions", "convert_config",
                                  "Prints a rabbitmq.conf or lavinmq.ini as TarryMQ's settings, "
                                  "and names each key that has no equal",
                                  [files, &session] { print_converted_config(session, *files); });
  if (!convert) return;
  convert
      ->add_option("file", *files,
                   "The file, or - for standard input; a later file overrides an earlier one")
      ->required();
  add_example(*convert, "  $ tarrymqctl convert_config /etc/rabbitmq/rabbitmq.conf > tarrymq.toml");
}

}  // namespace ctl
