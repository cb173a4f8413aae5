#include "main/self_restart.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <iomanip>
#include <sstream>
#include <system_error>

namespace tarry {
namespace {

/// It does not begin with TARRYMQ_, because it is not a setting.
constexpr char kRestartVariable[] = "TARRY_RESTART";
constexpr int kInheritedDescriptorMax = 255;

void close_descriptors_except(const std::vector<int>& kept) {
  for (int fd = STDERR_FILENO + 1; fd <= kInheritedDescriptorMax; ++fd) {
    if (std::find(kept.begin(), kept.end(), fd) == kept.end()) ::close(fd);
  }
  if (::syscall(SYS_close_range, kInheritedDescriptorMax + 1, ~0U, 0) == 0) return;
  rlimit limit{};  // Linux has that call only since 5.9.
  if (::getrlimit(RLIMIT_NOFILE, &limit) != 0) return;
  for (rlim_t fd = kInheritedDescriptorMax + 1; fd < limit.rlim_cur; ++fd)
    ::close(static_cast<int>(fd));
}

}  // namespace

SelfRestart::SelfRestart(int argc, char** argv) : arguments_(argv, argv + argc) {
  const char* left = ::getenv(kRestartVariable);
  std::istringstream in(left != nullptr ? left : "");
  pid_t pid = 0;
  cluster::RestartNote note;
  bool has_run = false;
  cluster::UnbrokenRun run;
  in >> pid >> std::quoted(name_) >> note.hold_back_ms >> note.setbacks >>
      std::quoted(note.start_error) >> std::quoted(note.disk_fault) >> has_run >>
      run.system_ahead_ms >> run.awake_ms;
  if (has_run) note.run = run;
  if (in && pid == ::getpid()) {
    note_ = std::move(note);
    restarted_ = true;
    for (int fd = 0; in >> fd;) inherited_.push_back(fd);
    close_descriptors_except(inherited_);
    ::prctl(PR_SET_NAME, name_.c_str());  // It would be "exe" otherwise.
  } else {
    char name[17] = "";
    ::prctl(PR_GET_NAME, name);
    name_ = name;
    for (int fd = STDERR_FILENO + 1; fd <= kInheritedDescriptorMax; ++fd) {
      if (::fcntl(fd, F_GETFD) >= 0) inherited_.push_back(fd);
    }
  }
  ::unsetenv(kRestartVariable);
}

void SelfRestart::cut_connections() const {
  const auto cut = [this](int fd) {
    if (fd > STDERR_FILENO && std::ranges::find(inherited_, fd) == inherited_.end())
      ::shutdown(fd, SHUT_RDWR);  // It does nothing to other files.
  };
  if (DIR* listing = ::opendir("/proc/self/fd")) {
    while (const dirent* entry = ::readdir(listing))
      cut(static_cast<int>(::strtol(entry->d_name, nullptr, 10)));
    ::closedir(listing);
    return;
  }
  constexpr int kGuessedDescriptorsMax = 1 << 20;
  for (int fd = 0; fd < kGuessedDescriptorsMax; ++fd) cut(fd);
}

std::string SelfRestart::execute(const cluster::RestartNote& note) const {
  std::ostringstream out;
  out << kRestartVariable << '=' << ::getpid() << ' ' << std::quoted(name_) << ' '
      << note.hold_back_ms << ' ' << note.setbacks;
  for (const std::string& line : {note.start_error, note.disk_fault})
    out << ' ' << std::quoted(line.substr(0, std::min<size_t>(line.find('\0'), 2000)));
  const cluster::UnbrokenRun run = note.run.value_or(cluster::UnbrokenRun{});
  out << ' ' << note.run.has_value() << ' ' << run.system_ahead_ms << ' ' << run.awake_ms;
  for (int fd : inherited_) out << ' ' << fd;
  std::string variable = out.str();
  std::vector<char*> environment{variable.data()};
  for (char** at = environ; *at != nullptr; ++at) environment.push_back(*at);
  environment.push_back(nullptr);
  std::vector<std::string> words = arguments_;
  std::vector<char*> argv(words.size() + 1);
  for (size_t i = 0; i < words.size(); ++i) argv[i] = words[i].data();
  ::execve("/proc/self/exe", argv.data(), environment.data());
  ::execvpe(argv[0], argv.data(), environment.data());  // for a system without /proc
  return "cannot start the program anew: " + std::generic_category().message(errno);
}

}  // namespace tarry
