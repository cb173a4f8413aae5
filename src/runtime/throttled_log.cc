#include "tarrymq/runtime/throttled_log.h"

#include "tarrymq/runtime/log.h"

namespace tarry {

void ThrottledLog::warn(const std::string& line, const std::string& vhost) {
  if (admits(line, vhost)) log_for(module_)->warn("{}", line);
}

bool ThrottledLog::admits(const std::string& line, const std::string& vhost) {
  constexpr std::chrono::seconds kLogPeriod{30};
  constexpr size_t kLinesPerPeriod = 8;
  if (const auto now = std::chrono::steady_clock::now(); now >= period_end_) {
    period_end_ = now + kLogPeriod;
    written_.clear();
  }
  std::set<std::string>& own = written_[vhost];
  return own.size() < kLinesPerPeriod && own.insert(line).second;
}

}  // namespace tarry
