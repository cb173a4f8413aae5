// Log lines that not everybody who may read the log over HTTP may see in full.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/runtime/log.h"

namespace tarry {

/// Who may see a text, besides administrators.
struct LogReaders {
  enum class Kind : uint8_t { nobody, of_queue, of_vhost, everybody };
  Kind kind = Kind::nobody;
  std::string vhost{}, queue{};
};

struct LogPrivacy {
  LogReaders readers;
  std::string brief{};  // what takes the line's place for others; without it, they get no line
  LogReaders brief_readers{LogReaders::Kind::everybody};
};

/// Use it for every line with something from a message or about one, such as a filter, a group's
/// key, a job's id or a consumer's error. The log's file gets `text`. Any thread may call these.
void log_private(std::string_view category, LogLevel level, std::string_view text,
                 LogPrivacy privacy);
/// Keeps the lines so far from the users of a later vhost with this name.
void close_private_lines(std::string_view vhost);
/// Replaces the recent lines about these queues with their brief forms. `is_meant` must not log.
void shorten_private_lines(std::string_view vhost,
                           const std::function<bool(std::string_view queue)>& is_meant);
/// Returns what one user may see of recent_log_lines().
std::vector<LogLine> recent_log_lines(uint64_t after, size_t count, std::string_view level,
                                      const std::function<bool(const LogReaders&)>& is_among);

}  // namespace tarry
