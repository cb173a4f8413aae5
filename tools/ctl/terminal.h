#pragma once

#include <optional>
#include <string>
#include <vector>

namespace ctl {

/// Returns whether standard input is a terminal, so that somebody can answer a question.
bool input_is_terminal();
/// Returns the width of the terminal on standard output, or nothing for a pipe or a file.
std::optional<size_t> output_columns();
/// Returns the height of that terminal.
size_t output_rows();
/// Shows the prompt on the terminal of standard input and returns the line that is typed there.
std::string ask(const std::string& prompt);
/// Does the same without echo. The echo is restored even if a signal ends or stops the program.
std::string ask_secret(const std::string& prompt);

/// Takes over the terminal on standard output. The terminal is restored even if a signal ends or
/// stops the program.
class FullScreen {
 public:
  FullScreen();
  ~FullScreen();
  FullScreen(const FullScreen&) = delete;
  FullScreen& operator=(const FullScreen&) = delete;

  /// Replaces what the screen shows with as much of these printable lines as fits.
  void show(const std::vector<std::string>& lines) const;
  /// Waits for the time to pass, a key or a new size. It returns false if the user types q.
  bool wait(int ms) const;
};

}  // namespace ctl
