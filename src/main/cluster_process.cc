#include "main/cluster_process.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <functional>
#include <future>
#include <memory>
#include <mutex>
#include <optional>
#include <set>
#include <string>
#include <system_error>

#include "main/daemon.h"
#include "main/load_definitions.h"
#include "main/machine_memory.h"
#include "main/part_settings.h"
#include "main/process_steps.h"
#include "main/restart_watch.h"
#include "main/standby_ports.h"
#include "main/start_watch.h"
#include "tarrymq/cluster/etcd.h"
#include "tarrymq/cluster/membership.h"
#include "tarrymq/cluster/node.h"
#include "tarrymq/cluster/tcp_network.h"
#include "tarrymq/io/listening.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/version.h"
#include "tarrymq/settings/cluster_settings.h"

namespace tarry {
namespace {

/// If the main thread needs longer than this for a restart, it probably waits for the disk.
constexpr int64_t kRestartPatienceMs = 2000;
/// A broker that is still starting has no clients, so only the node's goodbye has to get out.
constexpr int64_t kStartingRestartPatienceMs = 500;

EtcdAccess etcd_access(const Settings& settings, const ClusterSecrets& secrets) {
  return {settings.etcd_user, secrets.etcd_password, settings.etcd_ca_file, settings.etcd_cert_file,
          settings.etcd_key_file};
}

/// Carries the node's requests to the main thread, which waits for them and for signals.
class NodeRequests {
 public:
  struct Restart {
    cluster::RestartNote note;
    bool flush = false;
  };
  /// The requests that are open, and what the node has reported last.
  struct Open {
    std::function<void(Result<cluster::NodeHost::Started, std::string>)> start_broker;
    bool after_recovery = false;
    std::optional<Restart> restart;
    std::optional<std::string> failure;
    std::optional<int64_t> time_ahead_ns;
    std::set<std::string> lost_nodes;  // whose clients are still to be closed
    bool block_publishers = false;
  };

  /// The signals must be blocked. The error is a line for the operator.
  static Result<std::unique_ptr<NodeRequests>, std::string> open();

  /// Any thread may call these three.
  void change(const std::function<void(Open&)>& edit);
  Open peek() const;
  void wake() const;

  /// Waits for wake() or a signal, for a second at most. Returns the signal's number or 0.
  int wait() const;

 private:
  Descriptor signals_, event_;
  mutable std::mutex mutex_;
  Open open_;
};

Result<std::unique_ptr<NodeRequests>, std::string> NodeRequests::open() {
  const sigset_t awaited = awaited_signals();
  auto requests = std::make_unique<NodeRequests>();
  requests->signals_ = Descriptor(::signalfd(-1, &awaited, SFD_NONBLOCK | SFD_CLOEXEC));
  if (requests->signals_) requests->event_ = Descriptor(::eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC));
  if (!requests->event_) return "cannot start: " + std::generic_category().message(errno);
  return requests;
}

void NodeRequests::change(const std::function<void(Open&)>& edit) {
  std::lock_guard lock(mutex_);
  edit(open_);
}

NodeRequests::Open NodeRequests::peek() const {
  std::lock_guard lock(mutex_);
  return open_;
}

void NodeRequests::wake() const { ::eventfd_write(event_.get(), 1); }

int NodeRequests::wait() const {
  pollfd awaited[] = {{signals_.get(), POLLIN, 0}, {event_.get(), POLLIN, 0}};
  ::poll(awaited, 2, 1000);
  signalfd_siginfo signal{};
  if (::read(signals_.get(), &signal, sizeof signal) == sizeof signal)
    return static_cast<int>(signal.ssi_signo);
  eventfd_t count = 0;
  ::eventfd_read(event_.get(), &count);
  return 0;
}

/// The process around a node. It is a follower at first, and starts the daemon when the node is
/// elected. The overrides of NodeHost run on the node's threads, and all else on the main thread.
class ClusterProcess final : public cluster::NodeHost {
 public:
  ClusterProcess(const CommandLine& command_line, const Settings& settings, OAuth& oauth,
                 const SelfRestart& self)
      : command_line_(command_line),
        self_(self),
        settings_(settings),
        oauth_(oauth),
        time_file_(posix_file_system(), settings.data_dir) {}
  ~ClusterProcess() override { end_threads(); }

  /// Returns "" or the error line.
  std::string open();
  int run();

  Result<bool> holds_data() override {
    return holds_broker_data(posix_file_system(), settings_.data_dir);
  }
  Result<std::unique_ptr<Replica>, ReplicaFailure> open_replica() override {
    return tarry::open_replica(replica_options_, posix_file_system(), clock_);
  }
  Result<std::string, ReplicaFailure> set_data_aside() override;
  void start_broker(bool after_recovery,
                    std::function<void(Result<Started, std::string>)> done) override {
    restart_watch_.watch_rules(static_cast<int64_t>(settings_.cluster_lease_seconds) * 1000 +
                               kRestartPatienceMs);
    request([&](NodeRequests::Open& open) {
      open.start_broker = std::move(done);
      open.after_recovery = after_recovery;
    });
  }
  bool start_has_advanced() override { return start_progress_.has_advanced(); }
  void set_broker_time(int64_t ahead_ns) override {
    bool first = false;
    requests_->change(
        [&](NodeRequests::Open& open) { first = !std::exchange(open.time_ahead_ns, ahead_ns); });
    if (first) requests_->wake();
  }
  void route_clients(const std::string& address) override { ports_.route(address); }
  void close_clients_of(const std::string& node) override {
    request([&](NodeRequests::Open& open) { open.lost_nodes.insert(node); });
  }
  void block_publishers(bool blocked) override {
    request([&](NodeRequests::Open& open) { open.block_publishers = blocked; });
  }
  std::string work_in_progress() const override {
    return serving_ ? daemon_->operations().in_progress() : "the leader is starting";
  }
  void restart(const cluster::RestartNote& note, bool flush) override;
  void fail(const std::string& line) override {
    request([&](NodeRequests::Open& open) { open.failure = line; });
  }
  bool is_secret(std::string_view text) const override;

 private:
  void request(const std::function<void(NodeRequests::Open&)>& edit) {
    requests_->change(edit);
    requests_->wake();
  }
  std::string check_broker_settings();
  std::string open_transport(const DescriptorBudget& budget);
  cluster::NodeOptions node_options() const;
  std::string where() const;
  void promote(const NodeRequests::Open& open);
  void reassure_service_manager();
  void keep_clock_file(bool force);
  void reload();
  void reload_secrets(const Settings& settings);
  /// Closes the clients, lets the broker write what it has if `flush` is set, and stops the node.
  void leave(bool flush);
  [[noreturn]] void execute_anew(const cluster::RestartNote& note);
  /// Returns whether all data was written.
  bool stop();
  void end_threads();

  const CommandLine& command_line_;
  const SelfRestart& self_;
  const Settings settings_;
  OAuth& oauth_;
  const ServiceManager manager_ = ServiceManager::from_environment();
  const SystemClock clock_;
  ClusterSettings cluster_;
  mutable std::mutex secrets_mutex_;  // guards cluster_.secrets once the node runs
  StoreOptions replica_options_;
  std::mutex time_file_mutex_;
  BrokerTimeFile time_file_;
  std::optional<Settings> reloaded_;  // with the last usable certificates that SIGHUP has named
  ClientPortTls spare_tls_;
  bool blocked_ = false;
  std::atomic<bool> promoting_{false}, serving_{false}, restarting_{false};
  std::unique_ptr<NodeRequests> requests_;
  StartProgress start_progress_;
  cluster::ThreadExecutor rules_, disk_;
  RestartWatch restart_watch_{self_, rules_};
  std::unique_ptr<cluster::Node> node_;
  std::unique_ptr<Etcd> etcd_;
  std::unique_ptr<TcpNetwork> network_;
  StandbyPorts ports_;
  std::unique_ptr<Daemon> daemon_;
};

std::string ClusterProcess::open() {
  auto cluster_settings = read_cluster_settings(settings_);
  if (!cluster_settings) return cluster_settings.error().line;
  cluster_ = std::move(*cluster_settings);
  const MemoryBudget memory = split_memory(settings_, {machine_memory(), machine_cores()});
  apply_memory_budget(memory);
  const auto demand = descriptor_demand(settings_, memory);
  if (!demand) return demand.error();
  const auto budget = split_descriptors(*demand);
  if (!budget) return budget.error();
  replica_options_ = store_options(settings_, memory, *budget);
  if (std::string error = check_broker_settings(); !error.empty()) return error;
  auto requests = NodeRequests::open();
  if (!requests) return requests.error();
  requests_ = std::move(*requests);
  if (std::string error = open_transport(*budget); !error.empty()) return error;

  auto node = cluster::Node::open(node_options(), {*etcd_, *network_, *this, posix_file_system(),
                                                   clock_, rules_, disk_, random_seed});
  if (!node) return node.error();
  node_ = std::move(*node);
  ClientFrontOptions front;
  front.credentials = network_->credentials();
  front.node = cluster_.node;
  return ports_.open(settings_, oauth_, *budget, *node_, std::move(front));
}

/// A mistake that only a leader would notice should not wait for a failover.
std::string ClusterProcess::check_broker_settings() {
  auto tls = open_client_port_tls(settings_);
  if (!tls) return tls.error();
  spare_tls_ = std::move(*tls);
  if (settings_.load_definitions.empty()) return "";
  const auto definitions = read_definitions_at(settings_.load_definitions);
  if (definitions) return "";
  if (!self_.has_restarted()) return definitions.error();
  log_for("main")->error("{}; this node follows anyway", definitions.error());
  return "";
}

std::string ClusterProcess::open_transport(const DescriptorBudget& budget) {
  EtcdOptions etcd;
  etcd.endpoints = cluster_.etcd_endpoints;
  etcd.cluster_name = settings_.cluster_name;
  etcd.access = etcd_access(settings_, cluster_.secrets);
  auto coordinator = open_etcd(etcd);
  if (!coordinator) return coordinator.error();
  etcd_ = std::move(*coordinator);

  TcpNetworkOptions tcp;
  tcp.addresses = cluster_.bind_addresses;
  tcp.port = cluster_.bind_port;
  tcp.cluster_name = settings_.cluster_name;
  tcp.secrets = cluster_.secrets.cluster;
  if (settings_.cluster_tls) tcp.tls = tls_settings(settings_);
  tcp.greetings_max = budget.cluster_greetings;
  tcp.tunnels_max = budget.tunnels;
  auto network = TcpNetwork::open(tcp);
  if (!network) return network.error();
  network_ = std::move(*network);
  return "";
}

cluster::NodeOptions ClusterProcess::node_options() const {
  cluster::NodeOptions options;
  options.cluster = settings_.cluster_name;
  options.node = cluster_.node;
  options.address = cluster_.advertise;
  options.version = std::string(kVersion) + "+" + kCommit;
  options.data_dir = settings_.data_dir;
  options.min_in_sync = static_cast<uint32_t>(settings_.cluster_min_in_sync);
  options.lease_seconds = static_cast<int64_t>(settings_.cluster_lease_seconds);
  options.follower_timeout_ms = static_cast<int64_t>(settings_.cluster_follower_timeout_ms);
  options.preferred = settings_.cluster_preferred_leader;
  options.syncs = replica_options_.durability == Durability::fsync;
  const auto time = time_file_.read();
  options.knows_time = time && *time;
  options.boot_id = boot_time_now().id;
  options.restart = self_.note();
  return options;
}

std::string ClusterProcess::where() const {
  return client_ports_text(settings_) + "cluster " +
         host_and_port(cluster_.bind_addresses.front(), cluster_.bind_port) + ", data " +
         settings_.data_dir;
}

bool ClusterProcess::is_secret(std::string_view text) const {
  const std::lock_guard lock(secrets_mutex_);
  bool found = false;
  for (const std::string& secret : cluster_.secrets.cluster) {
    size_t difference = text.size() ^ secret.size();
    for (size_t i = 0; i < text.size(); ++i)
      difference |= static_cast<unsigned char>(text[i] ^ secret[i % secret.size()]);
    found |= difference == 0;
  }
  return found;
}

int ClusterProcess::run() {
  announce_ready(manager_, settings_, where());
  start_progress_.watch_this_thread();
  disk_.post([this] { start_progress_.watch_this_thread(); });
  node_->start();
  for (bool announces = command_line_.announce_as_rabbitmq;;) {
    const int signal = requests_->wait();
    const NodeRequests::Open open = requests_->peek();
    if (signal == SIGTERM || signal == SIGINT) return report_stop(stop());
    if (open.failure) {
      (void)stop();  // The failure is the more important news.
      return tarry::fail(kExitRefused, *open.failure);
    }
    if (open.restart) {
      if (signal == SIGHUP) ::kill(::getpid(), SIGHUP);  // The new process answers it.
      leave(open.restart->flush);
      execute_anew(open.restart->note);
    }
    if (signal == SIGHUP) reload();
    if (open.start_broker) {
      promote(open);
    } else if (serving_) {
      if (std::exchange(blocked_, open.block_publishers) != open.block_publishers)
        daemon_->block_publishers(blocked_, "too few nodes of the cluster are in sync");
      for (const std::string& node : open.lost_nodes) {
        requests_->change([&](NodeRequests::Open& rest) { rest.lost_nodes.erase(node); });
        daemon_->close_clients_of(node);
      }
      daemon_->tick();
      if (daemon_->has_definitions() && std::exchange(announces, false))
        announce_as_rabbitmq(settings_);
    } else if (!daemon_) {
      keep_clock_file(false);
    }
    if (!daemon_ || daemon_->responsive()) (void)manager_.alive();
  }
}

void ClusterProcess::promote(const NodeRequests::Open& open) {
  requests_->change([](NodeRequests::Open& rest) { rest.start_broker = nullptr; });
  promoting_ = true;
  reassure_service_manager();
  std::optional<StartWatch> watch(std::in_place);
  Daemon::Lead lead;
  lead.control = node_.get();
  lead.steady_clock = &clock_;
  lead.time_ahead_ns = open.time_ahead_ns;
  lead.after_recovery = open.after_recovery;
  lead.etcd_endpoints = cluster_.etcd_endpoints;
  lead.spare_tls = &spare_tls_;
  lead.interrupted = [this] { return restarting_.load(); };
  lead.in_each_worker = [this] { start_progress_.watch_this_thread(); };
  auto daemon = Daemon::recover_to_lead(reloaded_.value_or(settings_), oauth_, std::move(lead));
  watch.reset();
  promoting_ = false;
  if (!daemon) {
    if (!stop_requested()) open.start_broker(daemon.error());
    return;
  }
  daemon_ = std::move(*daemon);
  open.start_broker(Started{&daemon_->changes(), daemon_->time_ahead_ns()});
  const std::string error = daemon_->serve_as_leader([this] { ports_.stop_listening(); });
  if (!error.empty()) return node_->report_closed_ports(error);
  serving_ = true;
  const auto adopt = [this](PassedClient client) { daemon_->adopt(std::move(client)); };
  ports_.release_clients(adopt);
  network_->take_clients(adopt);
  log_for("cluster")->info("this node now leads the cluster and serves clients");
}

/// Opening a large store can take longer than the service manager's watchdog allows.
void ClusterProcess::reassure_service_manager() {
  if (!promoting_) return;
  (void)manager_.alive();
  rules_.post_after(1000, [this] { reassure_service_manager(); });
}

/// A follower records the leader's time, for the case that it is elected after a restart.
void ClusterProcess::keep_clock_file(bool force) {
  const std::lock_guard lock(time_file_mutex_);
  if (const auto ahead_ns = requests_->peek().time_ahead_ns)
    time_file_.keep(SystemClock(offset_for_time_ahead(*ahead_ns)), force);
}

/// A clock file without definitions counts as damage, so none is written until the node follows.
Result<std::string, ReplicaFailure> ClusterProcess::set_data_aside() {
  const std::lock_guard lock(time_file_mutex_);
  requests_->change([](NodeRequests::Open& open) { open.time_ahead_ns.reset(); });
  return tarry::set_data_aside(posix_file_system(), replica_options_.data_dir);
}

void ClusterProcess::reload() {
  (void)manager_.reloading();
  if (auto settings = reload_settings(command_line_, settings_, oauth_)) {
    Settings with_new_tls = with_tls_of(settings_, *settings);
    if (auto tls = open_client_port_tls(with_new_tls)) {
      spare_tls_ = std::move(*tls);
      reloaded_ = std::move(with_new_tls);
    }
    if (serving_) daemon_->reload(*settings);
    ports_.reload(*settings);
    if (const auto read = network_->reload_tls(tls_settings(*settings)); !read) {
      log_for("main")->error("SIGHUP: the cluster port keeps its current certificates: {}",
                             read.error());
    }
    reload_secrets(*settings);
  }
  (void)manager_.ready(where());
}

void ClusterProcess::reload_secrets(const Settings& settings) {
  const Logger* log = log_for("main");
  auto secrets = read_cluster_secrets(settings);
  if (!secrets) {
    return log->error("SIGHUP: this node keeps its secret and its access to etcd: {}",
                      secrets.error().line);
  }
  if (const auto read = etcd_->reload(etcd_access(settings, *secrets)); !read)
    log->error("SIGHUP: this node keeps its login and certificates for etcd: {}", read.error());
  network_->set_secrets(secrets->cluster);
  {
    const std::lock_guard lock(secrets_mutex_);
    cluster_.secrets = *secrets;
  }
  log->info("SIGHUP: reloaded cluster_secret_file, which has {}",
            secrets->cluster.size() == 1 ? "one secret" : "two secrets");
}

void ClusterProcess::restart(const cluster::RestartNote& note, bool flush) {
  restarting_ = true;
  request([&](NodeRequests::Open& open) { open.restart = {note, flush}; });
  const auto flush_ms = static_cast<int64_t>(flush ? settings_.shutdown_timeout_ms : 0);
  restart_watch_.force_after(
      promoting_ ? kStartingRestartPatienceMs : flush_ms + kRestartPatienceMs, note);
}

void ClusterProcess::leave(bool flush) {
  network_->take_clients(nullptr);
  if (daemon_) {
    ports_.close();
    daemon_->close_clients();
    if (flush) daemon_->flush_as_leader();
  }
  const auto stopped = std::make_shared<std::promise<void>>();
  node_->stop([stopped] { stopped->set_value(); });
  stopped->get_future().wait();
  ports_.close();
}

/// The store is not closed first. To the new process it looks as if the old one had been killed.
void ClusterProcess::execute_anew(const cluster::RestartNote& note) {
  log_for("main")->info("restarting to follow the next leader");
  flush_logs();
  ::_exit(tarry::fail(kExitFailed, self_.execute(note)));
}

bool ClusterProcess::stop() {
  restart_watch_.stop();
  let_second_signal_kill();
  (void)manager_.stopping();
  log_for("main")->info("stopping");
  leave(true);
  end_threads();
  if (!daemon_) keep_clock_file(true);
  const bool flushed = !daemon_ || daemon_->stop();
  daemon_.reset();
  if (flushed) node_->record_clean_stop();
  return flushed;
}

void ClusterProcess::end_threads() {
  restart_watch_.stop();
  rules_.stop();
  disk_.stop();
  ports_.close();
  network_.reset();
  etcd_.reset();
}

}  // namespace

int run_cluster_node(const CommandLine& command_line, const Settings& settings, OAuth& oauth,
                     const SelfRestart& self, std::optional<StartWatch>& watch) {
  std::optional<ClusterProcess> process;
  std::string error;
  try {
    error = process.emplace(command_line, settings, oauth, self).open();
  } catch (const std::exception& thrown) {
    error = refused_by_system(thrown);
  }
  watch.reset();
  if (stop_requested()) return report_interrupted_start();
  return error.empty() ? process->run() : fail(kExitRefused, error);
}

int change_membership(CommandLine::Action action, const Settings& settings) {
  const bool sets_aside = action == CommandLine::Action::set_data_aside;
  if (sets_aside && posix_file_system().status(settings.data_dir).error() ==
                        boost::system::errc::no_such_file_or_directory) {
    std::printf("tarrymq: the data directory %s does not exist yet\n", settings.data_dir.c_str());
    return kExitWell;
  }
  const std::string member = cluster::describe_member(posix_file_system(), settings.data_dir);
  // The membership goes first, so that a node never counts as in sync without its data.
  const auto left = cluster::leave_cluster(posix_file_system(), settings.data_dir);
  if (!left) return fail(kExitRefused, left.error());
  std::string line = "the data directory " + settings.data_dir +
                     (*left ? " no longer belongs to a cluster" : " does not belong to a cluster");
  if (!member.empty()) line += "\n" + member;
  if (*left)
    line += "\nIts links, if it has any, stay paused until you run tarrymqctl resume_links.";
  if (sets_aside) {
    const auto has_data = holds_broker_data(posix_file_system(), settings.data_dir);
    line = "the data directory " + settings.data_dir + " holds no data";
    if (!has_data || *has_data) {
      const auto moved = set_data_aside(posix_file_system(), settings.data_dir);
      if (!moved) return fail(kExitRefused, moved.error().text);
      line = "the data was moved to " + *moved + "; delete it when you no longer need it";
    }
  }
  std::printf("tarrymq: %s\n", line.c_str());
  return kExitWell;
}

}  // namespace tarry
