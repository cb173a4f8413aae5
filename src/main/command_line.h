#pragma once

#include <string>
#include <vector>

#include "tarrymq/settings/settings.h"

namespace tarry {

/// What the command line asks for besides settings, and the settings as they were given.
struct CommandLine {
  enum class Action {
    run,
    demo,
    leave_cluster,
    set_data_aside,
    check_going_back,
    print_url,
    print_login,
    exit_well,
    exit_badly
  };
  Action action = Action::run;
  std::string output;       // for stdout (exit_well) or stderr (exit_badly): one line then
  std::string config_path;  // "": no file
  std::string older_version;  // for check_going_back
  SettingLayer flags;
  bool accept_journal_loss = false;
  bool announce_as_rabbitmq = false;
};

/// Every setting is a flag (`--data-dir DIR`), and --help lists the few others.
CommandLine read_command_line(int argc, const char* const* argv);

/// Defaults, file, environment, flags. Called at the start and again at SIGHUP. Names in the
/// environment that are no settings are logged.
Result<Settings, SettingError> load_settings(const CommandLine& command_line);

}  // namespace tarry
