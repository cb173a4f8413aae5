#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/shell_word.h"

namespace ctl {

using tarry::printable;
using tarry::printable_json;

/// Returns the number of terminal columns that printable text takes.
size_t display_width(std::string_view text);
/// Shortens printable text to at most `columns` columns. It cuts between characters and marks the
/// cut with an ellipsis. A text with a command stays whole, and the terminal continues its line.
std::string cut_to_width(std::string_view text, size_t columns);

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
