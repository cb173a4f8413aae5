#include "tarrymq/runtime/log.h"

#include <fcntl.h>
#include <spdlog/pattern_formatter.h>
#include <spdlog/sinks/base_sink.h>
#include <spdlog/spdlog.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstring>
#include <deque>
#include <map>
#include <mutex>
#include <optional>
#include <string>

#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/private_log.h"
#include "tarrymq/runtime/sandbox_thread.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

constexpr const char* kTextPattern = "%Y-%m-%dT%H:%M:%S.%e%z %l %n: %v";
/// Each line is a JSON object, for machines that gather logs.
constexpr const char* kJsonPattern =
    R"({"time":"%Y-%m-%dT%H:%M:%S.%e%z","level":"%l","category":"%n","text":"%*"})";
constexpr size_t kKeptLines = 5'000;
constexpr size_t kLineBytesMax = 4'096;     // of one line's text
constexpr size_t kKeptTextBytes = 1 << 20;  // of all lines
constexpr std::string_view kLevels[] = {"trace", "debug", "info", "warning", "error", "off"};

std::string_view level_word(spdlog::level::level_enum level) {
  const auto word = spdlog::level::to_string_view(level);
  return {word.data(), word.size()};
}

int64_t ms_of(spdlog::log_clock::time_point time) {
  return std::chrono::duration_cast<std::chrono::milliseconds>(time.time_since_epoch()).count();
}

/// It belongs to the line that this thread is writing, because spdlog passes only a text on.
thread_local const LogPrivacy* privacy_of_line = nullptr;

/// The last lines, for HTTP.
class LineKeeper final : public spdlog::sinks::base_sink<std::mutex> {
 public:
  struct Kept {
    spdlog::level::level_enum level;
    LogLine line;
    std::optional<LogPrivacy> privacy;
    size_t text_bytes() const { return line.text.size() + (privacy ? privacy->brief.size() : 0); }
  };

  std::vector<Kept> lines(uint64_t after, size_t count, spdlog::level::level_enum least) {
    std::lock_guard lock(mutex_);
    std::vector<Kept> out;
    for (auto line = kept_.rbegin();
         line != kept_.rend() && out.size() < count && line->line.number > after; ++line) {
      if (line->level >= least) out.push_back(*line);
    }
    return {out.rbegin(), out.rend()};
  }
  void close(std::string_view vhost) {
    std::lock_guard lock(mutex_);
    for (Kept& kept : kept_) {
      if (!kept.privacy) continue;
      for (LogReaders* readers : {&kept.privacy->readers, &kept.privacy->brief_readers}) {
        if (!vhost.empty() && readers->vhost == vhost) *readers = {};
      }
    }
  }
  void shorten(std::string_view vhost, const std::function<bool(std::string_view)>& is_meant) {
    std::lock_guard lock(mutex_);
    for (Kept& kept : kept_) {
      if (!kept.privacy || kept.privacy->brief.empty() || kept.privacy->readers.vhost != vhost ||
          !is_meant(kept.privacy->readers.queue))
        continue;
      text_bytes_ -= kept.text_bytes();
      kept.line.text = kept.privacy->brief;
      text_bytes_ += kept.text_bytes();
    }
  }
  uint64_t last() const { return last_.load(std::memory_order_relaxed); }

 protected:
  void sink_it_(const spdlog::details::log_msg& message) override {
    LogLine line;
    line.number = last_.load(std::memory_order_relaxed) + 1;
    line.at_ms = ms_of(message.time);
    line.level = level_word(message.level);
    line.category.assign(message.logger_name.data(), message.logger_name.size());
    line.text.assign(message.payload.data(), message.payload.size());
    kept_.push_back({message.level, std::move(line), std::nullopt});
    if (privacy_of_line != nullptr) kept_.back().privacy = *privacy_of_line;
    text_bytes_ += kept_.back().text_bytes();
    for (; kept_.size() > kKeptLines || text_bytes_ > kKeptTextBytes; kept_.pop_front())
      text_bytes_ -= kept_.front().text_bytes();
    last_.fetch_add(1, std::memory_order_relaxed);
  }
  void flush_() override {}

 private:
  std::deque<Kept> kept_;
  size_t text_bytes_ = 0;
  std::atomic<uint64_t> last_{0};
};

/// Writes the text of a line, which is printable, as the content of a JSON string.
class JsonText final : public spdlog::custom_flag_formatter {
 public:
  void format(const spdlog::details::log_msg& message, const std::tm&,
              spdlog::memory_buf_t& into) override {
    for (const char c : message.payload) {
      if (c == '"' || c == '\\') into.push_back('\\');
      into.push_back(c);
    }
  }
  std::unique_ptr<custom_flag_formatter> clone() const override {
    return std::make_unique<JsonText>();
  }
};

std::unique_ptr<spdlog::formatter> line_formatter(const char* pattern) {
  auto formatter = std::make_unique<spdlog::pattern_formatter>();
  formatter->add_flag<JsonText>('*').set_pattern(pattern);
  return formatter;
}

/// Lines to stderr or to a file, each with one write, so that nothing is in between when the file
/// changes. Lines that the file cannot take go to stderr.
class LineWriter final : public spdlog::sinks::base_sink<std::mutex> {
 public:
  ~LineWriter() override { leave(STDERR_FILENO); }
  std::string open(const std::string& path) {
    const int fd = path.empty() ? STDERR_FILENO : open_file(path);
    if (fd < 0 && errno != ENOSPC && errno != EDQUOT) return std::strerror(errno);
    std::lock_guard lock(mutex_);
    leave(fd);
    path_ = path;
    return "";
  }

 protected:
  void sink_it_(const spdlog::details::log_msg& message) override {
    spdlog::memory_buf_t line;
    formatter_->format(message, line);
    if (fd_ < 0) fd_ = open_file(path_);
    if (!write_line(fd_, line) && fd_ != STDERR_FILENO) write_line(STDERR_FILENO, line);
  }
  void flush_() override {}

 private:
  static int open_file(const std::string& path) {
    return ::open(path.c_str(), O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0640);
  }
  static bool write_line(int fd, const spdlog::memory_buf_t& line) {
    for (size_t at = 0; at < line.size();) {
      const ssize_t written = ::write(fd, line.data() + at, line.size() - at);
      if (written < 0 && errno != EINTR) return false;
      if (written > 0) at += static_cast<size_t>(written);
    }
    return true;
  }
  void leave(int next) {
    if (fd_ >= 0 && fd_ != STDERR_FILENO) ::close(fd_);
    fd_ = next;
  }
  int fd_ = STDERR_FILENO;  // negative while the disk has no room to create the file
  std::string path_;
};

struct Logs {
  std::mutex mutex;  // guards what follows
  std::shared_ptr<LineWriter> out = std::make_shared<LineWriter>();
  std::shared_ptr<LineKeeper> keeper = std::make_shared<LineKeeper>();
  spdlog::level::level_enum level = spdlog::level::info;
  std::map<std::string, spdlog::level::level_enum, std::less<>> levels;  // of rooms that differ
  std::map<std::string, Logger, std::less<>> loggers;

  Logs() { out->set_formatter(line_formatter(kTextPattern)); }
  spdlog::level::level_enum level_of(std::string_view room) const {
    const auto own = levels.find(room);
    return own == levels.end() ? level : own->second;
  }
  void apply() {
    spdlog::set_level(level);
    spdlog::apply_all([this](const std::shared_ptr<spdlog::logger>& logger) {
      logger->set_level(level_of(logger->name()));
    });
  }
};

Logs& logs() {
  static auto* all = new Logs;  // outlives whoever logs while the process ends
  return *all;
}

/// Those that log, as the table of settings has them for people.
constexpr std::string_view kCategories[] = {"audit",   "broker",  "cluster", "http",  "invariant",
                                            "links",   "main",    "net",     "oauth", "queue",
                                            "session", "storage", "tls"};

/// "" or what to write instead.
std::string unknown_category(std::string_view name) {
  std::string all;
  for (std::string_view known : kCategories) {
    if (known == name) return "";
    add_listed(all, known);
  }
  return "unknown category; expected one of " + all;
}

bool is_level(std::string_view word) { return std::ranges::count(kLevels, word) > 0; }

}  // namespace

void Logger::write(LogLevel level, fmt::string_view text, fmt::format_args args) const {
  static_assert(static_cast<int>(LogLevel::debug) == spdlog::level::debug &&
                static_cast<int>(LogLevel::critical) == spdlog::level::critical);
  const auto as = static_cast<spdlog::level::level_enum>(level);
  if (!out_->should_log(as) || (level < LogLevel::critical && SandboxThread::is_current())) return;
  try {
    // Every form of the log gets its text here, and any argument may come from a client.
    out_->log(as, spdlog::string_view_t(printable(fmt::vformat(text, args), kLineBytesMax)));
  } catch (const std::exception&) {  // A line that cannot be formatted must not end its caller.
    out_->log(as, text);
  }
}

const Logger* log_for(std::string_view room) {
  Logs& all = logs();
  std::lock_guard lock(all.mutex);
  if (const auto known = all.loggers.find(room); known != all.loggers.end()) return &known->second;
  const std::string name(room);
  auto logger =
      std::make_shared<spdlog::logger>(name, spdlog::sinks_init_list{all.out, all.keeper});
  logger->set_level(all.level_of(name));
  logger->flush_on(spdlog::level::warn);
  spdlog::register_logger(logger);
  return &all.loggers.emplace(name, std::move(logger)).first->second;
}

bool set_log_level(std::string_view level) {
  if (!is_level(level)) return false;
  Logs& all = logs();
  std::lock_guard lock(all.mutex);
  all.level = spdlog::level::from_str(std::string(level));
  all.apply();
  return true;
}

std::string set_log_levels(std::string_view levels) {
  std::map<std::string, spdlog::level::level_enum, std::less<>> wanted;
  for (const std::string_view one : items_of(levels, ",")) {
    const size_t equals = one.find('=');
    if (equals == std::string_view::npos || equals == 0 || !is_level(one.substr(equals + 1))) {
      return "'" + std::string(one) +
             "': expected category=level, where level is trace, debug, info, warning, error or off";
    }
    if (const std::string error = unknown_category(one.substr(0, equals)); !error.empty())
      return "'" + std::string(one) + "': " + error;
    wanted[std::string(one.substr(0, equals))] =
        spdlog::level::from_str(std::string(one.substr(equals + 1)));
  }
  Logs& all = logs();
  std::lock_guard lock(all.mutex);
  all.levels = std::move(wanted);
  all.apply();
  return "";
}

void set_log_json(bool json) {
  Logs& all = logs();
  std::lock_guard lock(all.mutex);
  all.out->set_formatter(line_formatter(json ? kJsonPattern : kTextPattern));
}

std::string set_log_file(const std::string& path) { return logs().out->open(path); }

void flush_logs() {
  spdlog::apply_all([](const std::shared_ptr<spdlog::logger>& logger) { logger->flush(); });
}

void log_private(std::string_view category, LogLevel level, std::string_view text,
                 LogPrivacy privacy) {
  const Logger* log = log_for(category);
  privacy.brief = printable(privacy.brief, kLineBytesMax);
  privacy_of_line = &privacy;
  log->log(level, "{}", text);
  privacy_of_line = nullptr;
}

void close_private_lines(std::string_view vhost) { logs().keeper->close(vhost); }

void shorten_private_lines(std::string_view vhost,
                           const std::function<bool(std::string_view queue)>& is_meant) {
  logs().keeper->shorten(vhost, is_meant);
}

std::vector<LogLine> recent_log_lines(uint64_t after, size_t count, std::string_view level,
                                      const std::function<bool(const LogReaders&)>& is_among) {
  const auto least =
      level.empty() ? spdlog::level::trace : spdlog::level::from_str(std::string(level));
  std::vector<LogLine> lines;
  // The keeper's lock is free by now, because `is_among` takes locks under which others log.
  for (LineKeeper::Kept& kept : logs().keeper->lines(after, count, least)) {
    if (kept.privacy && !is_among(kept.privacy->readers)) {
      if (kept.privacy->brief.empty() || !is_among(kept.privacy->brief_readers)) continue;
      kept.line.text = std::move(kept.privacy->brief);
    }
    lines.push_back(std::move(kept.line));
  }
  return lines;
}

std::vector<LogLine> recent_log_lines(uint64_t after, size_t count, std::string_view level) {
  return recent_log_lines(after, count, level, [](const LogReaders&) { return true; });
}

uint64_t last_log_line() { return logs().keeper->last(); }

}  // namespace tarry
