#pragma once

#include <cstdint>
#include <set>
#include <string>

namespace tarry {

/// Logs warnings that a peer can cause at any rate. It writes a few different lines in each period,
/// and each of them once. It belongs to one thread.
class ThrottledLog {
 public:
  explicit ThrottledLog(const char* module = "cluster") : module_(module) {}
  void warn(const std::string& line);

 private:
  const char* module_;
  int64_t period_end_ms_ = 0;
  std::set<std::string> written_;
};

}  // namespace tarry
