#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "tarrymq/http/management_server.h"
#include "tarrymq/runtime/passed_client.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

/// Answers HTTP on a node of a cluster that does not lead and therefore has no broker. It serves
/// /api/cluster and the node's own metrics to callers who know the cluster's secret, and answers
/// everything else with 503. It listens only on the metrics port, which needs no login.
class StandbyServer {
 public:
  /// `settings.cluster` must be set. `settings.tls` serves the clients of https_port, and
  /// `settings.plain`, `port` and `tls_port` are ignored. The metrics port is opened at
  /// `settings.binds`, and 0 means any free port. The error names the address and the cause.
  static Result<std::unique_ptr<StandbyServer>, std::string> start(
      const HttpSettings& settings, std::optional<uint16_t> metrics_port);
  /// Closes all connections and frees the metrics port. It gives the requests that are being
  /// answered a tenth of a second, so that it does not hold up a new leader.
  ~StandbyServer();
  StandbyServer(const StandbyServer&) = delete;
  StandbyServer& operator=(const StandbyServer&) = delete;

  /// Serves a client of http_port or https_port. Any thread may call it, and it does not block.
  void adopt(PassedClient client);
  uint16_t metrics_port() const;  // 0 if there is none

 private:
  struct Impl;
  explicit StandbyServer(std::unique_ptr<Impl> impl);
  std::unique_ptr<Impl> impl_;
};

}  // namespace tarry
