#pragma once

#include <atomic>
#include <functional>
#include <future>
#include <memory>
#include <mutex>
#include <optional>
#include <string>

#include "main/broker_time.h"
#include "main/descriptor_budget.h"
#include "main/memory_budget.h"
#include "main/memory_watch.h"
#include "main/operations.h"
#include "main/part_settings.h"
#include "tarrymq/broker/broker.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/http/management_server.h"
#include "tarrymq/io/networks.h"
#include "tarrymq/io/tls.h"
#include "tarrymq/monitor/recorder.h"
#include "tarrymq/net/listener.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/runtime/passed_client.h"
#include "tarrymq/settings/settings.h"
#include "tarrymq/storage/replication.h"
#include "tarrymq/storage/store.h"

namespace tarry {

/// The running process: everything from the data directory to the listeners, built in that order
/// and taken down in the reverse one. Main thread only.
class Daemon {
 public:
  /// Settings to a running broker. The error is one clear line (data directory or port in use,
  /// damaged data); what had been started is stopped again. It also fails if stop_requested().
  static Result<std::unique_ptr<Daemon>, std::string> start(const Settings& settings, OAuth& oauth);
  /// As after stop(), if that was not called.
  ~Daemon();
  Daemon(const Daemon&) = delete;
  Daemon& operator=(const Daemon&) = delete;

  /// "amqp 127.0.0.1:5672, http 127.0.0.1:15672, data ./data": what is open and where.
  std::string where() const;
  /// It is false while load_definitions runs, which can outlast the start, and if that has failed.
  bool has_definitions() const { return has_definitions_; }
  /// Certificates and what else of TLS may change while we run; logs what came of it.
  void reload(const Settings& settings);
  /// To be called about once a second: notices a step of the wall clock and goes on with a drain.
  void tick();
  /// Whether all shards took a turn since the last call but one; true at the first.
  bool responsive();
  /// No new clients, 320 to those that are there, everything to the disk. Blocks,
  /// goodbye_timeout_ms, shutdown_timeout_ms and a little at most. True if all was flushed.
  bool stop();
  /// The first half of stop(). It returns when no client is left.
  void close_clients();

  // -- The leader of a cluster starts in two steps, between which its followers can connect.

  struct Lead {
    ClusterControl* control = nullptr;    // It outlives the daemon.
    const Clock* steady_clock = nullptr;  // It outlives the daemon.
    /// The last leader's broker time minus the steady time. Without it, the clock file counts.
    std::optional<int64_t> time_ahead_ns;
    /// The certificates that the node has read earlier. The daemon takes them if the files are bad.
    ClientPortTls* spare_tls = nullptr;
    std::function<bool()> interrupted;  // Any thread may call it.
    std::function<void()> in_each_worker;  // Each worker's thread calls it first.
    bool after_recovery = false;
    std::vector<std::string> etcd_endpoints;
  };
  /// Does what start() does, but opens no port and does not wait for load_definitions.
  static Result<std::unique_ptr<Daemon>, std::string> recover_to_lead(const Settings& settings,
                                                                      OAuth& oauth, Lead lead);
  /// Opens the ports, right after calling `free_ports`. Returns "" or the error line.
  std::string serve_as_leader(const std::function<void()>& free_ports);
  /// It exists from serve_as_leader() until stop().
  const Operations& operations() const { return *operations_; }
  ChangeSource& changes() { return *changes_; }
  /// Returns broker time minus steady time.
  int64_t time_ahead_ns() const;
  /// Serves a client that the cluster has accepted. Any thread may call it until close_clients().
  void adopt(PassedClient client);
  void close_clients_of(const std::string& node);
  void block_publishers(bool blocked, const std::string& reason);
  /// Sends what is in memory to the disk and the followers. It waits only while they make progress,
  /// because stop() writes everything to the local disk in any case.
  void flush_as_leader();

 private:
  static constexpr const char* kLeaderImporting = "load_definitions is not finished";

  struct Worker;
  Daemon(const Settings& settings, OAuth& oauth, std::optional<Lead> lead);
  static Result<std::unique_ptr<Daemon>, std::string> build(const Settings& settings, OAuth& oauth,
                                                            std::optional<Lead> lead);

  bool interrupted() const;
  /// Waits until `done` is true, for at most shutdown_timeout_ms, and only briefly if the cluster
  /// confirms nothing. Returns the last value of `done`.
  bool await_as_leader(const std::function<bool(std::chrono::milliseconds)>& done);
  void await_commits();
  std::string probe_ports() const;
  std::string open_clock();
  std::string open();  // "" or the error line
  std::string load_definitions(std::shared_ptr<Definitions> definitions);
  std::string finish_import();
  std::string plan_descriptors();
  std::string open_tls();
  std::string listen();
  std::string listen_http(std::vector<ListenerInfo>& listeners);
  std::string listen_metrics(std::vector<ListenerInfo>& listeners);
  std::string listen_amqp(std::vector<ListenerInfo>& listeners);
  void start_links();
  size_t connections_max() const;
  void take_last_input();
  void end_sockets();  // and all shards have taken what these gave back
  void watch_memory();
  void announce_listeners();   // tells the broker those that are open
  Operations::Daemon hooks();  // what backup and drain need of this

  const Settings settings_;
  OAuth& oauth_;                    // A daemon that has served stops it.
  const std::optional<Lead> lead_;  // It is empty without a cluster.
  const MachineSize machine_;
  const MemoryBudget memory_;
  SessionSettings session_settings_;  // the listener refers to them
  DescriptorDemand demand_;
  DescriptorBudget budget_;
  AllowedHosts link_hosts_;
  // In the order of their making; destroyed from the last to the first.
  std::unique_ptr<Store> store_;
  ChangeSource* changes_ = nullptr;  // of the store, on a leader
  std::unique_ptr<BrokerTimeFile> time_file_;
  std::unique_ptr<SystemClock> clock_;
  std::vector<std::unique_ptr<Worker>> workers_;
  std::unique_ptr<Broker> broker_;
  std::unique_ptr<MemoryWatch> memory_watch_;
  std::unique_ptr<TlsContext> amqps_tls_, https_tls_;
  Networks proxy_sources_, http_proxy_sources_;
  std::mutex listeners_mutex_;  // the next two
  std::vector<ListenerInfo> listeners_;
  bool draining_ = false;  // the AMQP ones are closed
  std::unique_ptr<AmqpListener> listener_;
  std::unique_ptr<Operations> operations_;  // called by the servers below
  std::unique_ptr<monitor::Monitor> monitor_;
  std::optional<monitor::Recorder> recorder_;
  std::unique_ptr<ManagementServer> management_, metrics_;
  std::future<Result<ImportReport, PeerError>> import_;  // valid while load_definitions runs
  bool has_definitions_ = false;
  bool started_ = false;  // the broker was brought up: a stop has something to flush
  bool flushed_ = true, clients_closed_ = false;
  std::shared_ptr<std::atomic<size_t>>
      unanswered_;  // shards that have not taken a turn since the last question
};

}  // namespace tarry
