#include "tarrymq/io/throttled_log.h"

#include "tarrymq/io/event_loop.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

void ThrottledLog::warn(const std::string& line) {
  constexpr int64_t kLogPeriodMs = 30'000;
  constexpr size_t kLinesPerPeriod = 8;
  if (const int64_t now = monotonic_ms(); now >= period_end_ms_) {
    period_end_ms_ = now + kLogPeriodMs;
    written_.clear();
  }
  if (written_.size() < kLinesPerPeriod && written_.insert(line).second)
    log_for(module_)->warn("{}", line);
}

}  // namespace tarry
