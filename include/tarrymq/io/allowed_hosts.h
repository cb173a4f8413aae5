#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/io/socket_address.h"

namespace tarry {

class Networks;

/// Decides where the connections that users ask for may go (link_allowed_hosts). It does not change
/// after parse(), so any thread may use it.
class AllowedHosts {
 public:
  /// Takes names, patterns such as *.example.org, addresses and networks, with commas between them.
  /// An empty list allows all. The error names the part that is none of these.
  static Result<AllowedHosts, std::string> parse(std::string_view text);

  /// Returns "" or why `host`, which has resolved to `address`, may not be reached. Link-local and
  /// metadata addresses are never allowed. An empty list allows this machine only if `trusted`.
  std::string refusal(const std::string& host, const SocketAddress& address, bool trusted) const;

 private:
  std::vector<std::string> names_;
  std::shared_ptr<const Networks> networks_;  // null if there are none
};

}  // namespace tarry
