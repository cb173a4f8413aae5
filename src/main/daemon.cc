#include "main/daemon.h"

#include <algorithm>
#include <future>
#include <latch>
#include <thread>

#include "main/load_definitions.h"
#include "main/machine_memory.h"
#include "main/part_settings.h"
#include "main/start_watch.h"
#include "tarrymq/broker/management/records.h"
#include "tarrymq/io/listening.h"
#include "tarrymq/links/links.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/session/connection_list.h"
#include "tarrymq/storage/definition_store.h"
#include "tarrymq/storage/due_index.h"
#include "tarrymq/storage/file_system.h"
#include "tarrymq/storage/store_error.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {
namespace {

constexpr int64_t kLinkPatienceMs = 5000, kLeaderLinkPatienceMs = 500;
constexpr char kInterrupted[] = "the start was interrupted";
constexpr char kImporting[] = "low on disk: load_definitions is not finished";

bool another_node_could_lead(const ClusterStatus& status) {
  return std::ranges::any_of(status.members, [&status](const ClusterMember& member) {
    return member.name != status.node && member.in_sync && member.running;
  });
}

}  // namespace

/// A shard and the thread that is it.
struct Daemon::Worker {
  Worker(ShardId id, const Clock& clock) : shard(id, clock) {}
  ~Worker() { stop(); }
  void start(std::function<void()> first) {
    thread = std::thread([this, first = std::move(first)] {
      if (first) first();
      shard.run();
    });
  }
  void stop() {
    if (!thread.joinable()) return;
    shard.stop();
    thread.join();
  }
  Shard shard;
  std::thread thread;
};

Daemon::Daemon(const Settings& settings, OAuth& oauth, std::optional<Lead> lead)
    : settings_(settings),
      oauth_(oauth),
      lead_(std::move(lead)),
      machine_{machine_memory(), machine_cores()},
      memory_(split_memory(settings, machine_)) {
  if (!lead_) apply_memory_budget(memory_);  // A node has done that before it followed.
  session_settings_.frame_max = static_cast<uint32_t>(settings_.frame_max);
  session_settings_.channel_max = static_cast<uint16_t>(settings_.channel_max);
  session_settings_.heartbeat_s = static_cast<uint16_t>(settings_.heartbeat_s);
  session_settings_.max_message_bytes = settings_.max_message_bytes;
  session_settings_.large_message_bytes = memory_.large_message_bytes;
  session_settings_.handshake_timeout_ms = static_cast<uint32_t>(settings_.handshake_timeout_ms);
  session_settings_.outbound_high_bytes = static_cast<uint32_t>(memory_.outbound_high_bytes);
}

Daemon::~Daemon() {
  (void)stop();  // who wants to know has called it
}

Result<std::unique_ptr<Daemon>, std::string> Daemon::start(const Settings& settings, OAuth& oauth) {
  return build(settings, oauth, std::nullopt);
}

Result<std::unique_ptr<Daemon>, std::string> Daemon::recover_to_lead(const Settings& settings,
                                                                     OAuth& oauth, Lead lead) {
  return build(settings, oauth, std::move(lead));
}

bool Daemon::interrupted() const { return stop_requested() || (lead_ && lead_->interrupted()); }

Result<std::unique_ptr<Daemon>, std::string> Daemon::build(const Settings& settings, OAuth& oauth,
                                                           std::optional<Lead> lead) {
  std::unique_ptr<Daemon> daemon(new Daemon(settings, oauth, std::move(lead)));
  std::string error = daemon->plan_descriptors();
  try {
    if (error.empty()) error = daemon->open_tls();
    if (error.empty()) error = daemon->open();
    if (error.empty() && daemon->interrupted()) error = kInterrupted;
    if (error.empty() && !daemon->lead_) error = daemon->listen();
  } catch (const std::exception& thrown) {
    error = refused_by_system(thrown);
  }
  if (!error.empty()) return error;
  log_memory_budget(daemon->memory_, daemon->machine_);
  log_descriptor_budget(daemon->demand_, daemon->budget_);
  if (daemon->connections_max() < daemon->budget_.amqp_connections) {
    log_for("main")->info("connections_max is {}, derived from memory_limit_bytes",
                          daemon->connections_max());
  }
  return daemon;
}

std::string Daemon::plan_descriptors() {
  const auto demand = descriptor_demand(settings_, memory_);
  if (!demand) return demand.error();
  demand_ = *demand;
  const auto budget = split_descriptors(demand_);
  if (!budget) return budget.error();
  budget_ = *budget;
  return {};
}

/// A bad file should be known before anything is touched.
std::string Daemon::open_tls() {
  auto read = open_client_port_tls(settings_);
  if (!read && !lead_) return read.error();
  // The other nodes probably have the same files, and the cluster needs a leader.
  if (!read) log_for("main")->error("{}; this node keeps its earlier certificates", read.error());
  ClientPortTls& tls = read ? *read : *lead_->spare_tls;
  amqps_tls_ = std::move(tls.amqps);
  https_tls_ = std::move(tls.https);
  auto sources = Networks::parse(settings_.proxy_protocol_trusted_sources);
  if (sources) proxy_sources_ = std::move(*sources);  // checked with the settings
  sources = Networks::parse(settings_.http_proxy_protocol_trusted_sources);
  if (sources) http_proxy_sources_ = std::move(*sources);
  return {};
}

void Daemon::reload(const Settings& settings) {
  if (amqps_tls_) reload_certificates(*amqps_tls_, "AMQPS", settings);
  if (https_tls_) reload_certificates(*https_tls_, "HTTPS", settings);
  {
    std::lock_guard lock(listeners_mutex_);
    for (ListenerInfo& listener : listeners_) {
      if (listener.protocol == "https") listener.certificate_until_s = https_tls_->valid_until_s();
      if (listener.protocol == "amqp/ssl")
        listener.certificate_until_s = amqps_tls_->valid_until_s();
    }
  }
  announce_listeners();
}

/// A port that is in use should be known before the slow steps of the start.
std::string Daemon::probe_ports() const {
  for (auto [name, port] : client_ports(settings_)) {
    if (port == 0) continue;
    const auto open = open_port(settings_.bind_addresses, static_cast<uint16_t>(port), name);
    if (!open) return open.error();
  }
  return {};
}

std::string Daemon::open_clock() {
  time_file_ = std::make_unique<BrokerTimeFile>(store_->files(), settings_.data_dir);
  if (lead_ && lead_->time_ahead_ns) {
    clock_ = std::make_unique<SystemClock>(offset_for_time_ahead(*lead_->time_ahead_ns));
    return {};
  }
  auto known = time_file_->read();
  if (!known) return known.error();
  if (!*known && !store_->definitions().created()) {
    log_for("main")->warn(
        "the broker time of the last run is unknown, so the system clock is used; if that clock "
        "was stepped, delays and TTLs may end early or late by the size of the step");
  }
  StoredTime stored = known->value_or(StoredTime{});
  const BootTime boot = boot_time_now();  // It is read first, so that no retry is early.
  clock_ = std::make_unique<SystemClock>(offset_at_start(stored, boot, SystemClock().system_now()),
                                         WallTime{stored.broker_ns});
  return {};
}

std::string Daemon::open() {
  // This comes first, so that a bad file refuses the start before anything has changed.
  std::shared_ptr<Definitions> definitions;
  if (!settings_.load_definitions.empty()) {
    auto read = read_definitions_at(settings_.load_definitions);
    if (!read && !lead_) return read.error();
    if (read)
      definitions = std::move(*read);
    else  // The other nodes probably have the same file, and the cluster needs a leader.
      log_for("main")->error("{}; this node leads without the import", read.error());
  }
  StoreOptions options = store_options(settings_, memory_, budget_);
  options.defer_writing = true;  // until the broker has accepted the start
  std::string why;
  auto store = Store::open(options, posix_file_system(), &why);
  if (!store) {
    if (store.error() == make_error_code(StoreError::locked)) {
      return "the data directory " + settings_.data_dir + " is in use by another process";
    }
    return "cannot open the data directory " + settings_.data_dir + ": " +
           (why.empty() ? store.error().message() : why);
  }
  store_ = std::move(*store);
  session_settings_.body_files = &store_->bodies();
  store_->due().set_memory_budget(memory_.due_entries);
  if (lead_) {
    const ClusterStatus status = lead_->control->status();
    changes_ = &replicate(*store_, {lead_->steady_clock, settings_.cluster_copy_rate,
                                    another_node_could_lead(status), status.epoch});
  } else if (std::string error = probe_ports(); !error.empty()) {
    return error;
  }
  session_settings_.lead_check = lead_check_of(*store_);
  if (std::string error = open_clock(); !error.empty()) return error;
  std::vector<Shard*> shards;
  for (size_t i = 0; i < budget_.workers; ++i) {
    workers_.push_back(std::make_unique<Worker>(ShardId(static_cast<uint16_t>(i)), *clock_));
    shards.push_back(&workers_.back()->shard);
  }
  BrokerOptions broker_options;
  broker_options.default_vhost = settings_.default_vhost;
  broker_options.loopback_users = setting_items(settings_.loopback_users);
  broker_options.default_user = settings_.default_user;
  broker_options.default_password = settings_.default_password;
  broker_options.gives_default_password = settings_.gives_default_password;
  broker_options.default_user_loopback_only = settings_.default_user_loopback_only;
  broker_options.login_failure_delay_ms = static_cast<uint32_t>(settings_.login_failure_delay_ms);
  broker_options.login_failures_per_minute =
      static_cast<uint32_t>(settings_.login_failures_per_minute);
  broker_options.audit_entries_max = settings_.audit_entries_max;
  broker_options.trash = trash_bounds(settings_);
  broker_options.store_every_job = settings_.store_every_job;
  if (settings_.default_queue_type != "classic")
    broker_options.default_queue_type = settings_.default_queue_type;
  broker_options.relaxed_quorum_redeclaration = settings_.relaxed_quorum_redeclaration;
  if (settings_.consumer_timeout_ms != 0)
    broker_options.consumer_timeout_ms = settings_.consumer_timeout_ms;
  for (const uint64_t port : {settings_.amqp_port, settings_.amqps_port})
    broker_options.amqp_ports.push_back(static_cast<uint16_t>(port));
  link_hosts_ = *AllowedHosts::parse(settings_.link_allowed_hosts);  // It was checked.
  if (lead_) {
    link_hosts_.keep_from_etcd(lead_->etcd_endpoints,
                               [node = lead_->control] { return node->status().etcd.urls; });
  }
  broker_options.oauth = &oauth_;
  broker_options.link_hosts = link_hosts_;
  broker_options.links_max = memory_.links_max;
  broker_options.frame_max = session_settings_.frame_max;
  broker_options.max_message_bytes = session_settings_.max_message_bytes;
  broker_options.goodbye_timeout_ms = static_cast<uint32_t>(settings_.goodbye_timeout_ms);
  broker_options.stop_timeout_ms = static_cast<uint32_t>(settings_.shutdown_timeout_ms);
  broker_options.got_bytes_max = memory_.unfinished_bytes;
  if (lead_) {  // close_clients() and flush_as_leader() wait longer where that is of use.
    broker_options.goodbye_timeout_ms =
        std::min(broker_options.goodbye_timeout_ms, kLeaderGoodbyeMs);
    broker_options.stop_timeout_ms = std::min(broker_options.stop_timeout_ms, kLeaderGoodbyeMs);
    broker_options.after_recovery = lead_->after_recovery;
    broker_options.cluster_format = [node = lead_->control] { return node->status().format; };
  }
  broker_options.interrupted = [this] { return interrupted(); };
  broker_options.process_ends_with_broker = true;
  auto broker = Broker::open(broker_options, *store_, *clock_, shards);
  if (!broker) return broker.error();
  broker_ = std::move(*broker);
  for (auto& worker : workers_) worker->start(lead_ ? lead_->in_each_worker : nullptr);
  if (auto begun = broker_->start(); !begun) return begun.error();
  started_ = true;
  watch_memory();
  time_file_->keep(*clock_, true);
  return load_definitions(std::move(definitions));
}

std::string Daemon::load_definitions(std::shared_ptr<Definitions> definitions) {
  if (!definitions) {
    has_definitions_ = settings_.load_definitions.empty();
    broker_->warn_of_logins();
    return {};
  }
  const std::string& file = settings_.load_definitions;
  // Shared: the answer comes on a shard, and this thread may be gone before the last touch of the
  // promise.
  auto promise = std::make_shared<std::promise<Result<ImportReport, PeerError>>>();
  import_ = promise->get_future();
  broker_->import_definitions(
      std::move(definitions),
      [promise](Result<ImportReport, PeerError> result) { promise->set_value(std::move(result)); });
  if (lead_) return {};  // The import ends only when the followers have it.
  const auto disk_full = std::make_shared<std::atomic<bool>>(false);
  while (import_.wait_for(std::chrono::milliseconds(50)) != std::future_status::ready) {
    if (stop_requested()) return kInterrupted;
    if (*disk_full) {
      log_for("main")->warn(
          "the disk is full; the import of {} will finish when space is available", file);
      broker_->connections().set_blocked(true, kImporting);  // bindings may still be missing
      return {};
    }
    // The import runs on this shard, so its users and permissions are in force by then.
    workers_[0]->shard.post([this, disk_full] {
      store_->definitions().if_out_of_room([disk_full] { *disk_full = true; });
    });
  }
  return finish_import();
}

std::string Daemon::finish_import() {
  const std::string& file = settings_.load_definitions;
  const auto imported = import_.get();
  broker_->warn_of_logins();
  if (!imported) return file + " (load_definitions): " + imported.error().text;
  has_definitions_ = true;
  for (const std::string& line : imported->skipped) log_for("main")->warn("{}", line);
  log_for("main")->info("imported the definitions from {} with {} warnings", file,
                        imported->skipped.size());
  return {};
}

std::string Daemon::listen_http(std::vector<ListenerInfo>& listeners) {
  if (settings_.http_port == 0 && !https_tls_) return {};
  HttpSettings http;
  http.binds = settings_.bind_addresses;
  http.port = static_cast<uint16_t>(settings_.http_port);
  http.connections_max = static_cast<uint32_t>(budget_.http_connections);
  http.body_bytes_max = memory_.http_body_bytes;
  http.listings_max = memory_.http_listings;
  http.oauth = &oauth_;
  http.login_failures_per_minute = static_cast<uint32_t>(settings_.login_failures_per_minute);
  http.process = operations_.get();
  http.lead_check = lead_check_of(*store_);
  http.plain = settings_.http_port != 0;
  http.tls = https_tls_.get();
  http.tls_port = static_cast<uint16_t>(settings_.https_port);
  http.proxy_sources = &http_proxy_sources_;
  http.path_prefix = settings_.http_path_prefix;
  http.allowed_hosts = setting_items(settings_.http_allowed_hosts + "," + settings_.bind);
  if (lead_) set_cluster_access(http, settings_, *lead_->control);
  if (!http.plain) http.hsts_s = static_cast<uint32_t>(settings_.https_hsts_s);
  auto management = ManagementServer::start(http, *monitor_);
  if (!management) return management.error();
  management_ = std::move(*management);
  if (http.plain) listeners.push_back({"http", settings_.bind_addresses, management_->port()});
  if (https_tls_)
    listeners.push_back(
        {"https", settings_.bind_addresses, management_->tls_port(), https_tls_->valid_until_s()});
  return {};
}

std::string Daemon::listen_metrics(std::vector<ListenerInfo>& listeners) {
  if (settings_.metrics_port == 0) return {};
  HttpSettings http;
  http.binds = settings_.bind_addresses;
  http.port = static_cast<uint16_t>(settings_.metrics_port);
  http.port_setting = "metrics_port";
  http.connections_max = static_cast<uint32_t>(budget_.metrics_connections);
  http.listings_max = memory_.http_listings;
  if (lead_) set_cluster_access(http, settings_, *lead_->control);
  auto metrics = ManagementServer::start_metrics(http, *monitor_);
  if (!metrics) return metrics.error();
  metrics_ = std::move(*metrics);
  listeners.push_back({"http/prometheus", settings_.bind_addresses, metrics_->port()});
  return {};
}

size_t Daemon::connections_max() const {
  if (settings_.connections_max != 0) return budget_.amqp_connections;
  return std::min(budget_.amqp_connections, connection_memory.default_connections_max());
}

std::string Daemon::listen_amqp(std::vector<ListenerInfo>& listeners) {
  std::vector<ListenAddress> addresses;
  std::vector<const char*> protocols;
  const auto add = [&](uint64_t port, const char* protocol, const TlsContext* tls) {
    if (port == 0) return;
    addresses.push_back(
        {settings_.bind_addresses, static_cast<uint16_t>(port), tls, &proxy_sources_});
    protocols.push_back(protocol);
  };
  add(settings_.amqp_port, "amqp", nullptr);
  add(settings_.amqps_port, "amqp/ssl", amqps_tls_.get());
  std::vector<ConnectionHome*> homes;
  for (size_t i = 0; i < broker_->shard_count(); ++i) homes.push_back(&broker_->queue_shard(i));
  auto listener = AmqpListener::open(homes, broker_->access(), broker_->connections(),
                                     session_settings_, addresses);
  if (!listener) return listener.error();
  listener_ = std::move(*listener);
  listener_->set_connections_max(connections_max());
  for (size_t i = 0; i < protocols.size(); ++i) {
    listeners.push_back({protocols[i], settings_.bind_addresses, listener_->ports()[i]});
    if (addresses[i].tls != nullptr)
      listeners.back().certificate_until_s = amqps_tls_->valid_until_s();
  }
  return {};
}

std::string Daemon::listen() {
  operations_ = std::make_unique<Operations>(*store_, *clock_, hooks());
  // The HTTP API speaks of AMQP's sockets, and whoever is served over AMQP may count on HTTP: so
  // the sockets are there before HTTP, and clients are taken after it.
  std::vector<ListenerInfo> amqp, all;
  std::string error = listen_amqp(amqp);
  if (!error.empty()) return error;
  NodeFacts facts;
  facts.data_dir = settings_.data_dir;
  facts.log_file = settings_.log_file;
  facts.memory_limit_bytes = memory_.alarm_bytes;
  facts.disk_free_min_bytes = settings_.disk_free_min_bytes;
  facts.connections_max = connections_max();
  facts.descriptors_limit_connections = connections_max() == budget_.amqp_connections &&
                                        connections_max() != settings_.connections_max;
  broker_->management().node->set_facts(std::move(facts));  // The first sample needs them.
  monitor_.reset(new monitor::Monitor{
      broker_->management(), monitor_settings(settings_, lead_ ? lead_->control : nullptr)});
  recorder_.emplace(*monitor_);
  error = listen_http(all);
  if (error.empty()) error = listen_metrics(all);
  if (!error.empty()) return error;
  all.insert(all.end(), amqp.begin(), amqp.end());
  {
    std::lock_guard lock(listeners_mutex_);
    listeners_ = std::move(all);
  }
  announce_listeners();
  listener_->start();
  start_links();
  return {};
}

/// The sockets of the links take the place of clients, but at most of half of them. A local socket
/// takes a second place as a client, and a tenth of the places is kept from those too.
void Daemon::start_links() {
  LinkOptions options{
      link_hosts_, broker_->management().node->status().node, memory_.limit_bytes / 4,
      [this](Descriptor socket, std::string owner) {
        listener_->adopt_link(std::move(socket), std::move(owner));
      },
      [this, most = connections_max(), held = size_t{0}](size_t count, size_t local) mutable {
        if (count > held && (count > most / 2 || count + local > most - most / 10 ||
                             count + listener_->open_links() > most))
          return false;
        held = count;
        listener_->set_outgoing(held);
        return true;
      }};
  options.lead_check = lead_check_of(*store_);
  broker_->start_links(std::move(options));
}

std::string Daemon::where() const {
  return client_ports_text(settings_) + "data " + settings_.data_dir;
}

void Daemon::tick() {
  time_file_->keep(*clock_);
  operations_->tick();
  if (import_.valid() && import_.wait_for(std::chrono::seconds(0)) == std::future_status::ready) {
    if (const std::string error = finish_import(); !error.empty())
      log_for("main")->error("{}", error);
    broker_->connections().set_blocked(false, lead_ ? kLeaderImporting : kImporting);
  }
}

bool Daemon::responsive() {
  if (unanswered_ && *unanswered_ > 0) return false;
  unanswered_ = std::make_shared<std::atomic<size_t>>(workers_.size());
  for (auto& worker : workers_) worker->shard.post([left = unanswered_] { --*left; });
  return true;
}

void Daemon::announce_listeners() {
  std::lock_guard lock(listeners_mutex_);
  std::vector<ListenerInfo> open;
  for (const ListenerInfo& one : listeners_) {
    if (!draining_ || !one.protocol.starts_with("amqp")) open.push_back(one);
  }
  broker_->management().node->set_listeners(std::move(open));
}

Operations::Daemon Daemon::hooks() {
  Operations::Daemon daemon;
  daemon.stop_listening = [this] {
    broker_->stop_links(kLinkPatienceMs);
    if (listener_) listener_->stop();
    {
      std::lock_guard lock(listeners_mutex_);
      draining_ = true;
    }
    announce_listeners();
  };
  daemon.open_links = [this] { return listener_ ? listener_->open_links() : 0; };
  daemon.say_goodbye = [this] {
    take_last_input();
    const uint64_t there = broker_->connections().size();
    broker_->connections().close_all(320,
                                     "broker forced connection closure with reason 'shutdown'");
    return there;
  };
  daemon.committing = [this] { return broker_->connections().commits > 0; };
  daemon.end_links = [this] {
    if (listener_) end_sockets();
  };
  daemon.when_stored = [this](auto done) { broker_->when_stored(std::move(done)); };
  daemon.goodbye_timeout_ms = settings_.goodbye_timeout_ms;
  daemon.connections_max = connections_max();
  return daemon;
}

void Daemon::watch_memory() {
  MemoryWatch::Hooks hooks;
  hooks.set_alarm = [this](bool on) {
    broker_->connections().set_blocked(on, "memory");
    if (on) broker_->management().records->had_memory_alarm = true;
  };
  hooks.shed = [this] {
    for (size_t i = 0; i < workers_.size(); ++i)
      workers_[i]->shard.post([this, i] { broker_->queue_shard(i).store().shed_memory(); });
  };
  memory_watch_ = std::make_unique<MemoryWatch>(memory_, std::move(hooks));
  memory_watch_->start();
}

/// A connection discards its input once it has sent connection.close, so this comes first.
void Daemon::take_last_input() {
  constexpr int64_t kStallMs = 5'000;
  const auto can_store = [this] {
    return !store_->refuses_appends() && (!lead_ || lead_->control->status().confirming);
  };
  const auto give_up = [](size_t connections) {
    if (connections == 0) return;
    log_for("main")->warn("{} connections are closed with input that could not be handled",
                          connections);
  };
  if (!listener_) return;
  if (!can_store()) {
    const auto is_blocked = [](const auto& one) { return one->state == ConnectionState::blocked; };
    return give_up(
        static_cast<size_t>(std::ranges::count_if(broker_->connections().all(), is_blocked)));
  }
  const auto progress = listener_->catch_up();
  SteadyTime read_at = clock_->steady_now();
  const SteadyTime deadline = read_at.plus_ms(static_cast<int64_t>(settings_.shutdown_timeout_ms));
  for (uint64_t reads = 0; !progress->done.try_acquire_for(std::chrono::milliseconds(50));) {
    const SteadyTime now = clock_->steady_now();
    if (const uint64_t count = progress->reads; std::exchange(reads, count) != count) read_at = now;
    if (now >= std::min(deadline, read_at.plus_ms(kStallMs)) || !can_store())
      return give_up(progress->left);
  }
}

void Daemon::end_sockets() {
  // Shared, since the last one to count down may still be at it when the wait has ended.
  auto aborted = std::make_shared<std::latch>(1);
  listener_->abort_all([aborted] { aborted->count_down(); });
  aborted->wait();
  // What a shard gave back to another leaves at the end of its turn: after one more turn of each it
  // has arrived.
  auto turned = std::make_shared<std::latch>(static_cast<ptrdiff_t>(workers_.size()));
  for (auto& worker : workers_) worker->shard.post([turned] { turned->count_down(); });
  turned->wait();
}

void Daemon::close_clients() {
  if (std::exchange(clients_closed_, true)) return;
  if (listener_) listener_->stop();
  if (management_) management_->stop();
  if (recorder_) recorder_->stop();
  if (metrics_) metrics_->stop();
  if (operations_) operations_->stop();
  if (started_) {
    // The next leader waits for this one, and a node that has lost the lead gets no confirms.
    broker_->stop_links(lead_ ? kLeaderLinkPatienceMs : kLinkPatienceMs);
    broker_->await_links();
    take_last_input();
    broker_->close_connections();
  }
  if (started_ && lead_) await_commits();
  if (listener_) end_sockets();
}

bool Daemon::stop() {
  if (!store_) return flushed_;
  close_clients();
  if (operations_) oauth_.stop();
  memory_watch_.reset();
  if (started_ && !lead_) flushed_ = broker_->stop();
  for (auto& worker : workers_) worker->stop();
  management_.reset();
  metrics_.reset();
  recorder_.reset();
  monitor_.reset();
  operations_.reset();
  listener_.reset();
  broker_.reset();
  workers_.clear();
  if (started_) time_file_->keep(*clock_, true);
  started_ = false;
  store_.reset();
  return flushed_;
}

}  // namespace tarry
