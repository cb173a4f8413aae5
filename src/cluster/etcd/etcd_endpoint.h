#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/io/socket_address.h"

namespace tarry::transport {

struct EtcdEndpoint {
  bool https = false;
  HostPort where;

  std::string url() const { return (https ? "https://" : "http://") + where.text(); }
  bool operator==(const EtcdEndpoint&) const = default;
};

/// Parses the setting etcd_endpoints. The error is a line for the operator.
Result<std::vector<EtcdEndpoint>, std::string> parse_etcd_endpoints(std::string_view text,
                                                                    bool https_by_default);

}  // namespace tarry::transport
