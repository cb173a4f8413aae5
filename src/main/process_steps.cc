#include "main/process_steps.h"

#include <unistd.h>

#include <cstdio>
#include <initializer_list>

#include "main/part_settings.h"
#include "tarrymq/io/listening.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/version.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {
namespace {

sigset_t signals(std::initializer_list<int> numbers) {
  sigset_t set;
  sigemptyset(&set);
  for (int number : numbers) sigaddset(&set, number);
  return set;
}

}  // namespace

sigset_t awaited_signals() { return signals({SIGTERM, SIGINT, SIGHUP}); }

void block_signals() {
  sigset_t set = awaited_signals();
  ::pthread_sigmask(SIG_BLOCK, &set, nullptr);
  ::signal(SIGPIPE, SIG_IGN);
}

void let_second_signal_kill() {
  struct sigaction action {};
  action.sa_handler = [](int) { ::_exit(kExitFailed); };
  ::sigaction(SIGTERM, &action, nullptr);
  ::sigaction(SIGINT, &action, nullptr);
  sigset_t set = signals({SIGTERM, SIGINT});
  ::pthread_sigmask(SIG_UNBLOCK, &set, nullptr);
}

std::string set_up_logs(const Settings& settings) {
  set_log_json(settings.log_format == "json");
  (void)set_log_level(settings.log_level);  // checked by its row
  if (std::string error = set_log_file(settings.log_file); !error.empty()) {
    return "log_file: cannot write " + settings.log_file + ": " + error;
  }
  const std::string error = set_log_levels(settings.log_levels);
  return error.empty() ? error : "log_levels: " + error;
}

std::optional<Settings> reload_settings(const CommandLine& command_line, const Settings& running,
                                        OAuth& oauth) {
  auto settings = load_settings(command_line);
  if (!settings) {
    oauth.note_failed_reload();
    log_for("main")->warn("SIGHUP: the settings were not reloaded: {}", settings.error().line);
    return std::nullopt;
  }
  if (const std::string error = set_up_logs(*settings); !error.empty()) {
    log_for("main")->warn("SIGHUP: {}", error);
  }
  if (const std::string error = oauth.configure(oauth_settings(*settings)); !error.empty()) {
    oauth.note_failed_reload();
    log_for("main")->error("SIGHUP: OAuth keeps its current settings: {}", error);
  }
  log_for("main")->info("SIGHUP: reloaded the settings; the log level is {}", settings->log_level);
  for (const std::string_view name : changed_until_restart(running, *settings)) {
    log_for("main")->warn("SIGHUP: {} has changed; restart the broker to apply it", name);
  }
  return std::move(*settings);
}

void announce_ready(const ServiceManager& manager, const Settings& settings,
                    const std::string& where) {
  if (const std::string warning = file_system_warning(settings.data_dir); !warning.empty())
    log_for("main")->warn("{}", warning);
  log_for("main")->info("tarrymq {} started: {}", kBuild, where);
  std::printf("tarrymq %s ready: %s\n", kVersion, where.c_str());
  std::fflush(stdout);
  (void)manager.ready(where);  // nobody there: started by hand
}

void announce_as_rabbitmq(const Settings& settings) {
  for (const std::string& address : settings.bind_addresses) {
    if (settings.amqps_port == 0) break;
    std::printf("started TLS (SSL) listener on %s\n",
                host_and_port(address, settings.amqps_port).c_str());
  }
  std::puts("Server startup complete");
  std::fflush(stdout);
}

int fail(int status, const std::string& line) {
  flush_logs();
  std::fprintf(stderr, "tarrymq: %s\n", printable(line).c_str());
  return status;
}

int report_interrupted_start() {
  log_for("main")->info("the start was interrupted by a signal");
  flush_logs();
  return kExitWell;
}

int report_stop(bool flushed) {
  if (!flushed)
    return fail(kExitFailed, "stopped, but some data could not be written to disk in time");
  log_for("main")->info("stopped");
  flush_logs();
  return kExitWell;
}

}  // namespace tarry
