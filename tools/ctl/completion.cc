// Completion for shells: made from the commands and options themselves, so that it cannot fall
// behind.
#include <iostream>

#include "ctl/command.h"

namespace ctl {
namespace {

// Options before the command that take a value, which is no command then.
constexpr const char* kWithValue =
    "-H|-P|-u|-p|-f|--uri|--hostname|--port|--user|--password|--secret-file|--cacert|--vhost|--"
    "format|--timeout";

/// Returns the command's name and its aliases, with the separator between them.
std::string names_of(const CLI::App& command, const std::string& separator) {
  std::string out = command.get_name();
  for (const std::string& alias : command.get_aliases()) out += separator + alias;
  return out;
}

std::string options_of(const CLI::App& app) {
  std::string out;
  for (const CLI::Option* option : app.get_options()) {
    for (const std::string& name : option->get_lnames()) out += " --" + name;
  }
  return out;
}

/// For a shell's single quotes; what ends them is left out.
std::string quotable(std::string text) {
  std::erase_if(text, [](char c) { return c == '\'' || c == '\\' || c == '\n'; });
  return text;
}

/// Returns what may follow a command: its options, and its own commands with theirs.
std::string words_after(const CLI::App& command) {
  std::string out = options_of(command);
  for (const CLI::App* inner : commands_of(command)) {
    out += " " + inner->get_name() + options_of(*inner);
  }
  return out;
}

/// "    NAME) words=... ;;" for each command with options.
std::string cases_of(const CLI::App& app, const std::string& assignment_begin,
                     const std::string& assignment_end) {
  std::string out;
  for (const CLI::App* command : commands_of(app)) {
    const std::string options = words_after(*command);
    if (options.empty()) continue;
    out += "    " + names_of(*command, "|") + ") " + assignment_begin + options.substr(1) +
           assignment_end + " ;;\n";
  }
  return out;
}

/// Returns the lines that find the command among the words, and begin the cases for it.
std::string find_command(const std::string& range, const std::string& word) {
  return "  for ((" + range + "; ++i)); do\n    case " + word + " in\n      " + kWithValue +
         ") ((++i)) ;;\n"
         "      -*) ;;\n"
         "      *) command=" +
         word +
         "; break ;;\n"
         "    esac\n"
         "  done\n"
         "  case $command in\n";
}

std::string bash_script(const CLI::App& app) {
  std::string commands;
  for (const CLI::App* command : commands_of(app)) commands += " " + command->get_name();
  return "_tarrymqctl() {\n"
         "  local word=${COMP_WORDS[COMP_CWORD]} command= words= i\n" +
         find_command("i = 1; i < COMP_CWORD", "${COMP_WORDS[i]}") + "    '') words=\"" +
         commands.substr(1) + options_of(app) + "\" ;;\n" + cases_of(app, "words=\"", "\"") +
         "  esac\n"
         "  [[ -n $command ]] && words+=\"" +
         options_of(app) +
         "\"\n"
         "  COMPREPLY=($(compgen -W \"$words\" -- \"$word\"))\n"
         "}\n"
         "complete -F _tarrymqctl tarrymqctl\n";
}

/// As a file in zsh's function path, or sourced.
std::string zsh_script(const CLI::App& app) {
  std::string commands;
  for (const CLI::App* command : commands_of(app)) {
    std::string about = quotable(command->get_description());
    commands += "    '" + command->get_name() + ":" + about + "'\n";
  }
  return "#compdef tarrymqctl\n"
         "_tarrymqctl() {\n"
         "  local command= i\n"
         "  local -a words_ commands\n"
         "  commands=(\n" +
         commands + "  )\n" + find_command("i = 2; i < CURRENT", "${words[i]}") +
         cases_of(app, "words_=(", ")") +
         "  esac\n"
         "  [[ -z $command ]] && _describe -t commands 'command' commands\n"
         "  compadd -- $words_" +
         options_of(app) +
         "\n"
         "  _files\n"
         "}\n"
         "if [[ $funcstack[1] == _tarrymqctl ]]; then _tarrymqctl \"$@\"; else compdef _tarrymqctl "
         "tarrymqctl; fi\n";
}

std::string fish_options(const CLI::App& app, const std::string& condition) {
  std::string out;
  for (const CLI::Option* option : app.get_options()) {
    for (const std::string& name : option->get_lnames()) {
      out += "complete -c tarrymqctl" + condition + " -l " + name +
             (option->get_items_expected_max() > 0 ? " -r" : "") + " -d '" +
             quotable(option->get_description()) + "'\n";
    }
  }
  return out;
}

std::string fish_script(const CLI::App& app) {
  std::string out = fish_options(app, "");
  for (const CLI::App* command : commands_of(app)) {
    out += "complete -c tarrymqctl -n __fish_use_subcommand -f -a " + command->get_name() +
           " -d '" + quotable(command->get_description()) + "'\n";
    const std::string seen = " -n '__fish_seen_subcommand_from " + names_of(*command, " ") + "'";
    out += fish_options(*command, seen);
    for (const CLI::App* inner : commands_of(*command)) {
      out += "complete -c tarrymqctl" + seen + " -f -a " + inner->get_name() + " -d '" +
             quotable(inner->get_description()) + "'\n";
      out +=
          fish_options(*inner, " -n '__fish_seen_subcommand_from " + names_of(*inner, " ") + "'");
    }
  }
  return out;
}

}  // namespace

void add_completion_command(CommandTree& app) {
  auto shell = std::make_shared<std::string>();
  CLI::App* command = add_command(
      app, "Help", "completion",
      "Prints a shell completion script; use it with: source <(tarrymqctl completion bash)",
      [&app, shell] {
        std::cout << (*shell == "bash"  ? bash_script(app)
                      : *shell == "zsh" ? zsh_script(app)
                                        : fish_script(app));
      });
  if (!command) return;
  command->add_option("shell", *shell)->required()->check(one_of({"bash", "zsh", "fish"}));
}

}  // namespace ctl
