#pragma once

#include <fmt/core.h>

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

namespace spdlog {
class logger;
}

namespace tarry {

enum class LogLevel : uint8_t { debug = 1, info, warn, error, critical };  // spdlog's numbers

/// Writes the lines of one category. Any thread may use it. The arguments lose their types here,
/// so that only log.cc compiles spdlog and the formatter.
class Logger {
 public:
  explicit Logger(std::shared_ptr<spdlog::logger> out) : out_(std::move(out)) {}

  template <class... Args>
  void log(LogLevel level, fmt::format_string<const Args&...> text, const Args&... args) const {
    write(level, text, fmt::make_format_args(args...));
  }
  template <class... Args>
  void debug(fmt::format_string<const Args&...> text, const Args&... args) const {
    write(LogLevel::debug, text, fmt::make_format_args(args...));
  }
  template <class... Args>
  void info(fmt::format_string<const Args&...> text, const Args&... args) const {
    write(LogLevel::info, text, fmt::make_format_args(args...));
  }
  template <class... Args>
  [[gnu::cold]] void warn(fmt::format_string<const Args&...> text, const Args&... args) const {
    write(LogLevel::warn, text, fmt::make_format_args(args...));
  }
  template <class... Args>
  [[gnu::cold]] void error(fmt::format_string<const Args&...> text, const Args&... args) const {
    write(LogLevel::error, text, fmt::make_format_args(args...));
  }
  template <class... Args>
  [[gnu::cold]] void critical(fmt::format_string<const Args&...> text, const Args&... args) const {
    write(LogLevel::critical, text, fmt::make_format_args(args...));
  }

 private:
  void write(LogLevel level, fmt::string_view text, fmt::format_args args) const;

  std::shared_ptr<spdlog::logger> out_;
};

/// One logger a module; `log_for("queue")`. Lines name the vhost and queue or the connection. Any
/// thread may call. Levels follow set_log_level and set_log_levels. A logger is never destroyed.
const Logger* log_for(std::string_view module);
/// `trace`, `debug`, `info`, `warning`, `error` or `off`; false for any other word. Of all modules.
bool set_log_level(std::string_view level);
/// Modules that differ from that, as "queue=debug,http=warning". "" is none. The error says what is
/// wrong with the text, and nothing changes.
std::string set_log_levels(std::string_view levels);
/// True: each line is a JSON object {"time", "level", "category", "text"}; false: text.
void set_log_json(bool json);
/// The log is appended to this file from now on, made if it is missing; "" is stderr. With
/// the same path again: closes it and opens what has the name now, so that a file that was moved
/// away is left (log rotation). No line is lost or cut in two. Any thread. The error is what the
/// system said; the log goes on where it was then.
std::string set_log_file(const std::string& path);
/// Writes what is buffered.
void flush_logs();

/// A line as it was logged, for those who look from afar.
struct LogLine {
  uint64_t number = 0;     // from 1, by one each
  int64_t at_ms = 0;       // system time, ms since 1970
  std::string_view level;  // trace, debug, info, warning, error, critical
  std::string category, text;
};
/// The last lines (some thousands are kept) behind number `after` that are at least as grave as
/// `level` ("" is all), at most `count`: the newest of them, oldest first. Any thread.
std::vector<LogLine> recent_log_lines(uint64_t after, size_t count, std::string_view level);
/// The number of the newest line, whatever its level; 0: none yet.
uint64_t last_log_line();

}  // namespace tarry
