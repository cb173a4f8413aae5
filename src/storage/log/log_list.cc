#include "storage/log/log_list.h"

#include "storage/log/log_context.h"

namespace tarry {

bool LogList::add(LogContext& log) {
  if (log.*place_) return false;
  (log.*place_).index = static_cast<uint32_t>(waiting_.size());
  waiting_.push_back(&log);
  return true;
}

void LogList::remove(LogContext& log) {
  if (!(log.*place_)) return;
  const uint32_t index = (log.*place_).index;
  std::vector<LogContext*>& logs = index < due_.size() && due_[index] == &log ? due_ : waiting_;
  logs[index] = logs.back();
  (logs[index]->*place_).index = index;
  logs.pop_back();
  log.*place_ = {};
}

std::vector<LogContext*> LogList::take(size_t count) {
  if (due_.empty()) due_.swap(waiting_);
  std::vector<LogContext*> taken;
  if (count >= due_.size()) {
    taken.swap(due_);
  } else {
    taken.assign(due_.end() - static_cast<ptrdiff_t>(count), due_.end());
    due_.resize(due_.size() - count);
  }
  for (LogContext* log : taken) log->*place_ = {};
  return taken;
}

}  // namespace tarry
