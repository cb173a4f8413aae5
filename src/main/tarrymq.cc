// The daemon: settings to a running process.

#include <fcntl.h>
#include <signal.h>
#include <sys/resource.h>
#include <unistd.h>

#include <cstdio>
#include <filesystem>
#include <optional>
#include <span>
#include <utility>

#include "main/cluster_process.h"
#include "main/command_line.h"
#include "main/daemon.h"
#include "main/demo/demo.h"
#include "main/process_steps.h"
#include "main/service_manager.h"
#include "main/start_watch.h"
#include "tarrymq/broker/going_back.h"
#include "tarrymq/cluster/membership.h"
#include "tarrymq/io/listening.h"
#include "tarrymq/io/privacy.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/settings/cluster_settings.h"

namespace tarry {
namespace {

// Each connection and each open segment is a descriptor.
void raise_descriptor_limit() {
  rlimit limit;
  if (::getrlimit(RLIMIT_NOFILE, &limit) != 0) return;
  limit.rlim_cur = limit.rlim_max;
  if (::setrlimit(RLIMIT_NOFILE, &limit) != 0) {
    log_for("main")->warn("cannot raise the limit of open files to {}", limit.rlim_max);
  }
}

/// Linux doubles the table of descriptors on demand, and in a process with threads that stops the
/// caller for tens of milliseconds. The caller would be a worker that accepts a crowd of clients.
void grow_descriptor_table() {
  constexpr rlim_t kPreparedMax = 65'536;
  rlimit limit{};
  if (::getrlimit(RLIMIT_NOFILE, &limit) != 0) return;
  const auto highest = static_cast<int>(std::min(limit.rlim_cur, kPreparedMax) - 1);
  if (const int copy = ::fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, highest); copy >= 0) ::close(copy);
}

/// A backup that was copied into the data directory, rather than in its place, must not lead to an
/// empty broker. Returns the refusal, or "".
std::string check_nested_data(const std::string& data_dir) {
  namespace fs = std::filesystem;
  std::error_code error;
  const auto has_data = [&](const fs::path& at) {
    return fs::exists(at / "definitions-and-index", error);
  };
  if (has_data(data_dir) || fs::exists(data_dir + "/lock", error)) return "";
  for (fs::directory_iterator it(data_dir, error), end; it != end; it.increment(error)) {
    if (has_data(it->path())) {
      return "the data directory " + data_dir + " has no data, but " + it->path().string() +
             " has; move that directory's content up to use it, or move it away to start empty";
    }
  }
  return "";
}

/// The definitions of older releases, and data that was copied without its modes, are open to
/// everybody. The data directory itself may serve other purposes, so it keeps its mode.
void close_data_to_others(const std::string& data_dir) {
  namespace fs = std::filesystem;
  const auto close = [](const fs::path& path) {
    std::error_code error;
    const fs::file_status status = fs::status(path, error);
    if (error || (status.permissions() & fs::perms::others_all) == fs::perms::none) return;
    fs::permissions(path, fs::perms::others_all, fs::perm_options::remove, error);
    if (error)
      log_for("main")->warn("cannot close {} to other users: {}", path.string(), error.message());
  };
  const fs::path top(data_dir);
  for (const char* name : {"definitions-and-index", "queues", "journal", "bodies", "transient",
                           "spare", "originals", "set-aside", "backup-links"})
    close(top / name);
  std::error_code error;
  for (fs::recursive_directory_iterator it(top / "definitions-and-index", error), end; it != end;
       it.increment(error))
    close(it->path());
}

/// The other flags stay, because the image's health check reads them.
void hide_secret_flags(std::span<char*> words) {
  for (size_t i = 1; i < words.size(); ++i) {
    const std::string_view word = words[i], flag = word.substr(0, word.find('='));
    if (flag != "--default-password" && flag != "--oauth-client-secret") continue;
    if (flag != word)
      hide_argument(words[i] + flag.size() + 1);
    else if (i + 1 < words.size())
      hide_argument(words[++i]);
  }
}

int run(const CommandLine& command_line, const SelfRestart& self) {
  block_signals();
  std::optional<StartWatch> watch(std::in_place);
  auto settings = load_settings(command_line);
  if (settings) settings = look_up_bind(*settings);
  if (settings) settings = read_default_password(*settings);
  if (!settings) return fail(kExitRefused, settings.error().line);
  if (const std::string error = set_up_logs(*settings); !error.empty())
    return fail(kExitRefused, error);
  if (const std::string error = check_nested_data(settings->data_dir); !error.empty())
    return fail(kExitRefused, error);
  close_data_to_others(settings->data_dir);
  raise_descriptor_limit();
  grow_descriptor_table();
  const SystemClock clock;
  OAuth oauth(clock);
  if (const std::string error = oauth.configure(oauth_settings(*settings)); !error.empty())
    return fail(kExitRefused, error);
  if (has_cluster(*settings)) return run_cluster_node(command_line, *settings, oauth, self, watch);
  if (const std::string error = cluster::check_standalone(posix_file_system(), settings->data_dir);
      !error.empty())
    return fail(kExitRefused, error);
  const ServiceManager manager = ServiceManager::from_environment();

  auto daemon = Daemon::start(*settings, oauth);
  watch.reset();
  if (!daemon && stop_requested()) return report_interrupted_start();
  if (!daemon) return fail(kExitRefused, daemon.error());
  announce_ready(manager, *settings, (*daemon)->where());

  sigset_t awaited = awaited_signals();
  for (bool announces = command_line.announce_as_rabbitmq;;) {
    if ((*daemon)->has_definitions() && std::exchange(announces, false))
      announce_as_rabbitmq(*settings);
    timespec second{1, 0};
    int got = ::sigtimedwait(&awaited, nullptr, &second);
    if (got == SIGTERM || got == SIGINT) break;
    if (got == SIGHUP) {
      (void)manager.reloading();
      if (const auto read = reload_settings(command_line, *settings, oauth))
        (*daemon)->reload(*read);
      (void)manager.ready((*daemon)->where());
    }
    (*daemon)->tick();
    if ((*daemon)->responsive()) (void)manager.alive();
  }
  let_second_signal_kill();
  (void)manager.stopping();
  log_for("main")->info("stopping");
  bool flushed = (*daemon)->stop();
  (*daemon).reset();
  return report_stop(flushed);
}

int run_on_stopped_node(const CommandLine& command_line) {
  const auto settings = load_settings(command_line);
  if (!settings) return fail(kExitRefused, settings.error().line);
  return change_membership(command_line.action, *settings);
}

int check_going_back(const CommandLine& command_line) {
  const auto settings = load_settings(command_line);
  if (!settings) return fail(kExitRefused, settings.error().line);
  const auto data = survey_data(settings->data_dir);
  if (!data) return fail(kExitRefused, data.error());
  const auto format = cluster::format_of_cluster(posix_file_system(), settings->data_dir);
  if (!format) return fail(kExitRefused, format.error());
  const std::string& version = command_line.older_version;
  const auto obstacle = obstacle_to_going_back(version, *data, *format);
  if (!obstacle) return fail(kExitRefused, obstacle.error());
  if (!obstacle->empty()) {
    std::printf("%s\n", obstacle->c_str());
    return kExitFailed;
  }
  std::printf("Nothing in %s stands in the way of going back to %s.\n", settings->data_dir.c_str(),
              version.c_str());
  return kExitWell;
}

int print_url(const CommandLine& command_line) {
  auto settings = load_settings(command_line);
  if (settings) settings = look_up_bind(*settings);
  if (!settings) return fail(kExitRefused, settings.error().line);
  std::string host = settings->bind_addresses.front();
  if (host == "0.0.0.0" || host == "::") host = host == "::" ? "::1" : "127.0.0.1";
  const bool plain = settings->http_port != 0;
  if (const uint64_t port = plain ? settings->http_port : settings->https_port; port != 0)
    std::printf("%s://%s\n", plain ? "http" : "https", host_and_port(host, port).c_str());
  return kExitWell;
}

int print_login(const CommandLine& command_line) {
  auto settings = load_settings(command_line);
  if (settings) settings = read_default_password(*settings);
  if (!settings) return fail(kExitRefused, settings.error().line);
  std::printf("%s\n%s\n", settings->default_user.c_str(), settings->default_password.c_str());
  return kExitWell;
}

}  // namespace
}  // namespace tarry

int main(int argc, char** argv) {
  const tarry::SelfRestart self(argc, argv);
  tarry::keep_new_files_private();
  auto command_line = tarry::read_command_line(argc, argv);
  tarry::hide_secret_flags({argv, argv + argc});
  using Action = tarry::CommandLine::Action;
  if (command_line.action == Action::run) return tarry::run(command_line, self);
  if (command_line.action == Action::demo) return tarry::run_demo(command_line.flags);
  if (command_line.action == Action::leave_cluster || command_line.action == Action::set_data_aside)
    return tarry::run_on_stopped_node(command_line);
  if (command_line.action == Action::check_going_back) return tarry::check_going_back(command_line);
  if (command_line.action == Action::print_url) return tarry::print_url(command_line);
  if (command_line.action == Action::print_login) return tarry::print_login(command_line);
  bool well = command_line.action == Action::exit_well;
  std::fputs(command_line.output.c_str(), well ? stdout : stderr);
  return well ? tarry::kExitWell : tarry::kExitRefused;
}
