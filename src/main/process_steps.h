#pragma once

#include <signal.h>

#include <optional>
#include <string>

#include "main/command_line.h"
#include "main/service_manager.h"
#include "tarrymq/oauth/oauth.h"

// The steps of the main thread that are the same with and without a cluster.

namespace tarry {

inline constexpr int kExitWell = 0, kExitFailed = 1, kExitRefused = 2;

/// Returns SIGTERM, SIGINT and SIGHUP.
sigset_t awaited_signals();
/// Call it before the first thread, which inherits the mask. Only the main thread takes signals,
/// and only when it asks for them.
void block_signals();
/// From here on a further SIGTERM or SIGINT ends the process at once.
void let_second_signal_kill();

/// Returns "" or what is wrong with the settings.
std::string set_up_logs(const Settings& settings);
/// Reads the settings after SIGHUP and applies those of the log. It logs why it returns nothing.
std::optional<Settings> reload_settings(const CommandLine& command_line, const Settings& running,
                                        OAuth& oauth);

/// Prints the ready line and tells the service manager.
void announce_ready(const ServiceManager& manager, const Settings& settings,
                    const std::string& where);
/// Prints what Testcontainers and other tools wait for. It bypasses the log, whose level, format
/// and file must not matter.
void announce_as_rabbitmq(const Settings& settings);
/// These log or print how the process ends, and return its exit status.
int fail(int status, const std::string& line);
int report_interrupted_start();
int report_stop(bool flushed);

}  // namespace tarry
