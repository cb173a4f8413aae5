#pragma once

#include <set>
#include <string>
#include <string_view>
#include <vector>

namespace tarry::http {

/// The names of this machine. A browser sends any other name as `Host` on a local connection if a
/// web page has pointed its own name at this machine (DNS rebinding). Any thread may read it.
class LocalNames {
 public:
  /// Collects the host name, the machine's addresses and their names in /etc/hosts. `allowed` adds
  /// further names, in which a leading * stands for any text.
  explicit LocalNames(const std::vector<std::string>& allowed);

  /// `host` is the value of a Host header, with or without a port. `via_node` is the follower that
  /// has passed the request on, whose name is usually that of its machine.
  bool contains(std::string_view host, std::string_view via_node = {}) const;

 private:
  void add_names_of_hosts_file();

  std::set<std::string> names_{"localhost", "0.0.0.0", "::", "::1"};
  std::vector<std::string> endings_{".localhost"};
};

}  // namespace tarry::http
