#pragma once

#include <chrono>
#include <map>
#include <set>
#include <string>

namespace tarry {

/// Logs warnings that a peer can cause at any rate. It writes a few different lines for each vhost
/// in each period, and each of them once. It belongs to one thread.
class ThrottledLog {
 public:
  explicit ThrottledLog(const char* module = "cluster") : module_(module) {}
  void warn(const std::string& line, const std::string& vhost = {});
  /// Counts a line that the caller writes itself, and returns whether it may.
  bool admits(const std::string& line, const std::string& vhost = {});

 private:
  const char* module_;
  std::chrono::steady_clock::time_point period_end_;
  std::map<std::string, std::set<std::string>> written_;  // by vhost
};

}  // namespace tarry
