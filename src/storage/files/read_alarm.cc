#include "storage/files/read_alarm.h"

#include <algorithm>

#include "tarrymq/runtime/log.h"

namespace tarry {

int64_t retry_pause_ms(uint32_t failures) {
  constexpr int64_t kFirstMs = 50, kLongestMs = 5000;
  return std::min(kFirstMs << (std::clamp(failures, 1u, 16u) - 1), kLongestMs);
}

void ReadAlarm::raise(const void* reader, std::string why) {
  // A disk that fails under 100,000 queues must not fill the log.
  constexpr size_t kLoggedMax = 20;
  std::lock_guard lock(mutex_);
  const auto [failure, is_new] = failures_.insert_or_assign(reader, std::move(why));
  if (is_new && failures_.size() <= kLoggedMax) {
    log_for("storage")->error("read alarm: {}; the messages are kept and the broker will try again",
                              failure->second);
  }
}

void ReadAlarm::clear(const void* reader) {
  std::lock_guard lock(mutex_);
  if (failures_.erase(reader) > 0 && failures_.empty())
    log_for("storage")->warn("read alarm is over");
}

std::string ReadAlarm::failed_call() const {
  std::lock_guard lock(mutex_);
  for (const auto& [reader, why] : failures_) {
    if (const size_t at = why.find("cannot read "); at != std::string::npos) return why.substr(at);
  }
  return {};
}

std::string ReadAlarm::text() const {
  std::lock_guard lock(mutex_);
  if (failures_.empty()) return {};
  const std::string& first = failures_.begin()->second;
  if (failures_.size() == 1) return first;
  return first + " (and " + std::to_string(failures_.size() - 1) + " more)";
}

}  // namespace tarry
