#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

namespace tarry {

class LogContext;

/// Says whether a log is on one of its shard's lists, and where.
struct LogListPlace {
  static constexpr uint32_t kNone = UINT32_MAX;
  uint32_t index = kNone;
  explicit operator bool() const { return index != kNone; }
};

/// Logs that wait for the same kind of work on their shard. Adding or removing one takes constant
/// time.
class LogList {
 public:
  explicit LogList(LogListPlace LogContext::*place) : place_(place) {}

  size_t size() const { return waiting_.size() + due_.size(); }
  bool empty() const { return size() == 0; }
  /// Returns false if the log is on the list already.
  bool add(LogContext& log);
  void remove(LogContext& log);

  /// Takes up to `count` logs off the list. A pass takes those that were listed when it began, so a
  /// log that is added again cannot keep the others waiting.
  std::vector<LogContext*> take(size_t count = SIZE_MAX);
  /// Reports whether take() has left some logs of its pass.
  bool in_pass() const { return !due_.empty(); }
  /// Returns the logs that wait for the next pass.
  const std::vector<LogContext*>& waiting() const { return waiting_; }

 private:
  LogListPlace LogContext::*const place_;
  std::vector<LogContext*> waiting_, due_;
};

}  // namespace tarry
