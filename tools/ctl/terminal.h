#pragma once

#include <optional>
#include <string>

namespace ctl {

/// Returns whether standard input is a terminal, so that somebody can answer a question.
bool input_is_terminal();
/// Returns the width of the terminal on standard output, or nothing for a pipe or a file.
std::optional<size_t> output_columns();
/// Shows the prompt on the terminal of standard input and returns the line that is typed there.
std::string ask(const std::string& prompt);
/// Does the same without echo. The echo is restored even if a signal ends or stops the program.
std::string ask_secret(const std::string& prompt);

}  // namespace ctl
