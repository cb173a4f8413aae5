#pragma once

#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/io/socket_address.h"

namespace tarry {

class Networks;

/// Decides where the connections that users ask for may go (link_allowed_hosts). It does not change
/// once it is in use, so any thread may use it.
class AllowedHosts {
 public:
  /// Takes names, patterns such as *.example.org, addresses and networks, with commas between them.
  /// An empty list allows all. The error names the part that is none of these.
  static Result<AllowedHosts, std::string> parse(std::string_view text);

  /// Forbids the cluster's etcd, whatever the list says. `endpoints` are its URLs in the settings,
  /// which it may look up now. Any thread may ask `members` for those that etcd has reported.
  void keep_from_etcd(std::vector<std::string> endpoints,
                      std::function<std::vector<std::string>()> members);

  /// Returns "" or why `where` may not be reached, as far as that is known without a lookup.
  std::string refusal(const HostPort& where) const;
  /// Returns "" or why `host`, which has resolved to `address`, may not be reached. Link-local and
  /// metadata addresses are never allowed. An empty list allows this machine only if `trusted`.
  std::string refusal(const std::string& host, const SocketAddress& address, bool trusted) const;

 private:
  std::vector<std::string> names_;
  std::shared_ptr<const Networks> networks_;  // null if there are none
  std::function<std::vector<std::string>()> etcd_urls_;  // empty without a cluster
};

}  // namespace tarry
