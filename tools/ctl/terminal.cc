#include "ctl/terminal.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <clocale>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cwchar>

namespace ctl {
namespace {

constexpr size_t kDefaultColumns = 80, kDefaultRows = 24;
constexpr std::array kInterruptions{SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGTSTP, SIGALRM};

volatile std::sig_atomic_t pending_interruption = 0;

void note_interruption(int number) { pending_interruption = number; }

/// A prompt must be visible even if standard error is redirected, or the program would seem to
/// hang.
void show_prompt(const std::string& text) {
  const char* terminal = isatty(STDERR_FILENO) == 1 ? nullptr : ttyname(STDIN_FILENO);
  const int fd = terminal == nullptr ? -1 : ::open(terminal, O_WRONLY | O_NOCTTY | O_CLOEXEC);
  dprintf(fd < 0 ? STDERR_FILENO : fd, "%s", text.c_str());
  if (fd >= 0) ::close(fd);
}

/// Reads up to the end of a line, the end of the input or an interruption. If `signal_mask` is
/// given, it applies while the function waits.
std::string read_typed_line(const sigset_t* signal_mask) {
  std::string line;
  while (pending_interruption == 0) {
    pollfd input{STDIN_FILENO, POLLIN, 0};
    if (ppoll(&input, 1, nullptr, signal_mask) < 0 && errno == EINTR) continue;
    char typed = 0;
    if (::read(STDIN_FILENO, &typed, 1) != 1 || typed == '\n') break;
    line.push_back(typed);
  }
  return line;
}

/// Turns the echo off for its lifetime. Meanwhile it holds back the signals that would leave the
/// terminal in that state, and notes them in `pending_interruption`.
class HiddenInput {
 public:
  HiddenInput() {
    sigset_t held;
    sigemptyset(&held);
    struct sigaction noting {};
    noting.sa_handler = note_interruption;
    // In a background job this call stops the program until it is in the foreground. Only then do
    // the terminal's settings belong to it.
    tcdrain(STDIN_FILENO);
    for (size_t i = 0; i < kInterruptions.size(); ++i) {
      sigaddset(&held, kInterruptions[i]);
      sigaction(kInterruptions[i], nullptr, &actions_[i]);
      if (actions_[i].sa_handler != SIG_IGN) sigaction(kInterruptions[i], &noting, nullptr);
    }
    sigprocmask(SIG_BLOCK, &held, &signal_mask_);
    tcgetattr(STDIN_FILENO, &settings_);
    termios hidden = settings_;
    hidden.c_lflag &= ~static_cast<tcflag_t>(ECHO | ECHONL);
    tcsetattr(STDIN_FILENO, TCSANOW, &hidden);
  }
  ~HiddenInput() {
    // After an interruption, the shell must not receive the part of the password that was typed.
    tcsetattr(STDIN_FILENO, pending_interruption == 0 ? TCSANOW : TCSAFLUSH, &settings_);
    for (size_t i = 0; i < kInterruptions.size(); ++i)
      sigaction(kInterruptions[i], &actions_[i], nullptr);
    sigprocmask(SIG_SETMASK, &signal_mask_, nullptr);
  }
  HiddenInput(const HiddenInput&) = delete;
  HiddenInput& operator=(const HiddenInput&) = delete;

  std::string read_line(const std::string& prompt) const {
    show_prompt(prompt);
    std::string line = read_typed_line(&signal_mask_);
    show_prompt("\n");
    return line;
  }

 private:
  termios settings_{};
  sigset_t signal_mask_{};
  std::array<struct sigaction, kInterruptions.size()> actions_{};
};

termios settings_outside_screen{};
volatile std::sig_atomic_t screen_has_keys = 0;

/// Switches to or from the alternate screen, without cursor and echo. A signal handler may call it.
void use_screen(bool on) {
  termios settings = settings_outside_screen;
  if (on) settings.c_lflag &= ~static_cast<tcflag_t>(ICANON | ECHO);
  if (screen_has_keys != 0) tcsetattr(STDIN_FILENO, TCSAFLUSH, &settings);
  const std::string_view codes = on ? "\033[?1049h\033[?25l" : "\033[?25h\033[?1049l";
  [[maybe_unused]] const ssize_t written = ::write(STDOUT_FILENO, codes.data(), codes.size());
}

void set_handler(int number, void (*handler)(int)) {
  struct sigaction action {};
  sigaction(number, nullptr, &action);
  if (action.sa_handler == SIG_IGN) return;
  action.sa_handler = handler;
  action.sa_flags = SA_NODEFER;
  sigaction(number, &action, nullptr);
}

void leave_screen_for(int number) {
  use_screen(false);
  set_handler(number, SIG_DFL);
  std::raise(number);  // See ask_secret() for when this returns.
  if (number != SIGTSTP) std::_Exit(128 + number);
  set_handler(number, leave_screen_for);
  use_screen(true);
}

constexpr std::string_view kEllipsis = "\xE2\x80\xA6";
constexpr std::string_view kZeroWidthJoiner = "\xE2\x80\x8D";

struct Character {
  size_t size_bytes = 1;
  size_t columns = 1;
};

/// The broker's texts are UTF-8 whatever the user's locale is, so this uses a locale of its own.
Character first_character(std::string_view text) {
  const auto [code, size_bytes] = tarry::first_character(text);
  if (size_bytes <= 1) return {};
  static const locale_t kUtf8 = newlocale(LC_CTYPE_MASK, "C.UTF-8", nullptr);
  if (kUtf8 == nullptr) return {size_bytes};
  const locale_t before = uselocale(kUtf8);
  const int columns = wcwidth(static_cast<wchar_t>(code));
  uselocale(before);
  return {size_bytes, columns < 0 ? 1 : static_cast<size_t>(columns)};
}

}  // namespace

size_t display_width(std::string_view text) {
  if (std::ranges::all_of(text, [](unsigned char c) { return c < 0x80; })) return text.size();
  size_t columns = 0;
  while (!text.empty()) {
    const Character character = first_character(text);
    columns += character.columns;
    text.remove_prefix(character.size_bytes);
  }
  return columns;
}

std::string cut_to_width(std::string_view text, size_t columns) {
  if (display_width(text) <= columns || tarry::command_start(text) != text.npos)
    return std::string(text);
  size_t end = 0;
  for (size_t used = 0; end < text.size();) {
    const Character character = first_character(text.substr(end));
    used += character.columns;
    if (used >= columns) break;  // The ellipsis needs the last column.
    end += character.size_bytes;
  }
  std::string_view kept = text.substr(0, end);
  if (kept.ends_with(kZeroWidthJoiner)) kept.remove_suffix(kZeroWidthJoiner.size());
  return std::string(kept).append(kEllipsis);
}

FullScreen::FullScreen() {
  screen_has_keys = tcgetattr(STDIN_FILENO, &settings_outside_screen) == 0 ? 1 : 0;
  for (const int number : kInterruptions) set_handler(number, leave_screen_for);
  set_handler(SIGWINCH, [](int) {});  // It ends a wait.
  use_screen(true);
}

FullScreen::~FullScreen() {
  use_screen(false);
  for (const int number : kInterruptions) set_handler(number, SIG_DFL);
}

void FullScreen::show(const std::vector<std::string>& lines) const {
  const size_t columns = output_columns().value_or(kDefaultColumns), rows = output_rows();
  std::string text;
  for (size_t row = 0, next = 0; row < rows; ++next) {
    const std::string line = next < lines.size() ? cut_to_width(lines[next], columns) : "";
    // The terminal continues a longer line by itself, so that it is copied as one. A wide character
    // may leave the last column of a row empty.
    const size_t width = display_width(line);
    const size_t end = row + (width <= columns ? 1 : 1 + width / std::max<size_t>(columns - 1, 1));
    for (size_t last = std::min(end, rows); last > row; --last)
      text += "\033[" + std::to_string(last) + ";1H\033[K";
    if (end <= rows) text += line;
    row = end;
  }
  std::fputs(text.c_str(), stdout);
  std::fflush(stdout);
}

bool FullScreen::wait(int ms) const {
  pollfd input{STDIN_FILENO, POLLIN, 0};
  if (poll(&input, screen_has_keys != 0 ? 1 : 0, ms) <= 0) return true;
  std::array<char, 256> keys{};
  const ssize_t count = ::read(STDIN_FILENO, keys.data(), keys.size());
  return count > 0 &&
         std::string_view(keys.data(), static_cast<size_t>(count)).find_first_of("qQ") ==
             std::string_view::npos;
}

size_t output_rows() {
  winsize size{};
  return ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_row > 0 ? size.ws_row
                                                                         : kDefaultRows;
}

bool input_is_terminal() { return isatty(STDIN_FILENO) == 1; }

std::optional<size_t> output_columns() {
  if (isatty(STDOUT_FILENO) != 1) return std::nullopt;
  winsize size{};
  if (ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col > 0) return size.ws_col;
  const char* variable = std::getenv("COLUMNS");
  const long columns = variable == nullptr ? 0 : std::strtol(variable, nullptr, 10);
  return columns > 0 ? static_cast<size_t>(columns) : kDefaultColumns;
}

std::string ask(const std::string& prompt) {
  show_prompt(prompt);
  return read_typed_line(nullptr);
}

std::string ask_secret(const std::string& prompt) {
  for (;;) {
    std::string line = HiddenInput().read_line(prompt);
    const int interruption = pending_interruption;
    if (interruption == 0) return line;
    pending_interruption = 0;
    // This call returns when the program continues after Ctrl-Z. It also returns in the first
    // process of a container, which the kernel does not end by a signal's default action.
    std::raise(interruption);
    if (interruption != SIGTSTP) std::_Exit(128 + interruption);
  }
}

}  // namespace ctl
