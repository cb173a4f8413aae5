#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "tarrymq/io/tls.h"
#include "tarrymq/runtime/passed_client.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

class ClusterControl;
class LeadCheck;
class Networks;
class OAuth;
class ProcessOperations;
namespace monitor {
struct Monitor;
}

/// Where the management API listens, and its limits. From the daemon's settings.
struct HttpSettings {
  std::vector<std::string> binds{"127.0.0.1"};  // numeric addresses
  uint16_t port = 15672;                        // 0: any free port (the same at every address)
  const char* port_setting = "http_port";       // the name of `port` in an error
  bool plain = true;                            // false: no listener without TLS
  const TlsContext* tls =
      nullptr;                // for a listener with TLS beside it, or instead; outlives the server
  uint16_t tls_port = 15671;  // of that; 0: any free port
  uint32_t hsts_s = 0;        // Strict-Transport-Security there; 0: no such header
  const Networks* proxy_sources =
      nullptr;  // who begins with a PROXY header; null: nobody. Outlives the server
  uint32_t idle_timeout_ms = 60'000;        // between two requests of a connection
  uint32_t header_timeout_ms = 10'000;      // from a request's first byte to the end of its header
  uint32_t body_timeout_ms = 30'000;        // a request without any progress, an answer in all
  uint32_t header_bytes_max = 32 << 10;     // more: 431
  uint64_t body_bytes_max = 64ull << 20;    // of definitions and messages; more: 413
  uint64_t small_body_bytes_max = 1 << 20;  // of all else; more: 413
  uint32_t connections_max = 1024;          // more: who lets it wait the longest is closed
  uint32_t listings_max = 8;                // long answers of one kind at once; more wait
  uint32_t hang_up_check_ms = 1'000;        // how often it looks whether their clients have left
  ProcessOperations* process = nullptr;     // backup, drain; outlives the server. Null: none
  uint32_t stop_patience_ms = 2'000;        // for the requests that are being answered at a stop
  bool keep_alive = true;             // If it is false, each connection ends after one request.
  ClusterControl* cluster = nullptr;  // It is null on a single node, and outlives the server.
  LeadCheck* lead_check = nullptr;    // The same holds for this.
  OAuth* oauth = nullptr;  // It may be null. It must be stopped before the server is destroyed.
  std::string path_prefix{};                 // Each path is also served below it.
  std::vector<std::string> allowed_hosts{};  // These count as names of this machine.
  // The settings of these names also apply to wrong guesses of the cluster's secret.
  uint32_t login_failure_delay_ms = 200, login_failures_per_minute = 60;
};

/// The HTTP management API (RabbitMQ's paths and fields, and our own beside them) on a thread of
/// its own. Reads the broker's figures without stopping a shard; what changes something is a
/// command to the broker, and its answer is sent when it is durable.
class ManagementServer {
 public:
  /// Listens at every address, or nowhere: the error is one line that names the address and the
  /// cause. The monitor and its broker outlive the server.
  static Result<std::unique_ptr<ManagementServer>, std::string> start(HttpSettings settings,
                                                                      monitor::Monitor& monitor);
  /// Figures for Prometheus alone (/metrics and below), for who can reach the port: no log-in.
  static Result<std::unique_ptr<ManagementServer>, std::string> start_metrics(
      HttpSettings settings, monitor::Monitor& monitor);
  ~ManagementServer();  // stops
  ManagementServer(const ManagementServer&) = delete;
  ManagementServer& operator=(const ManagementServer&) = delete;

  uint16_t port() const;
  uint16_t tls_port() const;  // 0: none
  /// Serves a client that another node has accepted on its http_port or https_port. Any thread may
  /// call it, and it does not block. It closes the socket if the server has stopped, or if the
  /// client needs TLS and the server has none.
  void adopt(PassedClient client);
  /// Ends the connections that the named node has passed on. Any thread may call it.
  void abort_clients_of(const std::string& node);
  /// No new requests; those being answered get stop_patience_ms. Blocks until the thread has ended.
  /// Idempotent. To be called while the broker still runs.
  void stop();

 private:
  struct Impl;
  explicit ManagementServer(std::unique_ptr<Impl> impl);
  std::unique_ptr<Impl> impl_;
};

}  // namespace tarry
