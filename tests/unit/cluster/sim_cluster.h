#pragma once

#include <gtest/gtest.h>

#include <cstdlib>

#include "cluster/records.h"
#include "support/faulty_file_system.h"
#include "tarrymq/cluster/node.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/store_error.h"
#include "unit/cluster/sim_etcd.h"
#include "unit/cluster/sim_network.h"
#include "unit/cluster/sim_store.h"

// Whole clusters of real nodes on simulated machines. Set TARRY_SIM_LOG=1 to see the nodes' logs.

namespace tarry::cluster::sim {

class SimCluster;
class SimProcess;

struct SimMachine {
  SimMachine(const Timeline& time, const std::string& machine_name, int64_t clock_origin_ms)
      : name(machine_name), clock(time, clock_origin_ms) {
    options.cluster = "test";
    options.node = options.address = name;
    options.version = "1.0";
    options.data_dir = "/data";
    options.boot_id = "boot";
    options.format_max = options.format_min = 4;
  }
  /// Returns what the member file says.
  MemberRecord member() const {
    const auto file = files->open("/data/member", FileSystem::Open::read);
    if (!file) return {};
    std::string text(4096, '\0');
    (void)(*file)->pread(std::as_writable_bytes(std::span(text)), 0);
    return decode_member(text.substr(0, text.find('\n'))).value_or(MemberRecord{});
  }
  /// Makes each write of the member file fail with `error`.
  void fail_member_file(boost::system::errc::errc_t error) {
    files->set_fault([error](const std::string& kind, const std::string&) {
      return kind == "sync" ? make_error_code(error) : FileError{};
    });
  }

  const std::string name;
  SimClock clock;
  NodeOptions options;
  std::unique_ptr<FaultyFileSystem> files = std::make_unique<FaultyFileSystem>();
  SimDisk disk;
  Records set_aside;
  std::string start_error;  // The broker refuses to start with this line.
  std::string port_error;   // The broker starts, and then fails to open its ports with this line.
  bool start_hangs = false;  // The broker's start stands still, although the member file works.
  bool spoiled = false;
  uint64_t joined_epoch = 0;  // the highest in which the node has followed or led
  int64_t start_ms = 20;    // that the broker's start takes
  std::string exit_line;
  int restarts = 0, times_set_aside = 0;
  std::shared_ptr<SimProcess> process;  // null while none runs
};

/// What src/main is to a real node.
class SimProcess final : public NodeHost {
 public:
  SimProcess(SimCluster& cluster, SimMachine& machine);
  ~SimProcess() override { life->end(); }

  /// Closes the clients, stops the node and ends the process. Then `then` runs.
  void leave(std::function<void()> then);

  Result<bool> holds_data() override {
    return machine_.disk.used || !machine_.disk.written.empty();
  }
  Result<std::unique_ptr<Replica>, ReplicaFailure> open_replica() override;
  Result<std::string, ReplicaFailure> set_data_aside() override {
    if (has_replica) return ReplicaFailure{make_error_code(StoreError::locked), "it is in use"};
    machine_.set_aside.insert(machine_.disk.written.begin(), machine_.disk.written.end());
    machine_.disk = {};
    ++machine_.times_set_aside;
    return std::string("/data/set-aside/1");
  }
  void start_broker(bool after_recovery,
                    std::function<void(Result<Started, std::string>)> done) override;
  bool start_has_advanced() override {
    return starting_ && !machine_.start_hangs && !machine_.disk.hangs;
  }
  void set_broker_time(int64_t ahead_ns) override { time_ahead_ns = ahead_ns; }
  void route_clients(const std::string& address) override {
    if (!route.empty()) ++times_clients_cut;
    route = address;
  }
  void close_clients_of(const std::string& name) override { lost_nodes += name; }
  void block_publishers(bool now_blocked) override { blocked = now_blocked; }
  std::string work_in_progress() const override { return work; }
  void restart(const RestartNote& note, bool flush) override;
  void fail(const std::string& line) override {
    machine_.exit_line = line;
    leave([] {});
  }
  bool is_secret(std::string_view) const override { return false; }

  const std::shared_ptr<Life> life;
  std::optional<SimSource> source;
  uint64_t epoch = 0;  // in which the broker was started
  bool has_clients = false, blocked = false, has_replica = false;
  std::string route, lost_nodes, work;
  int times_clients_cut = 0;
  std::optional<int64_t> time_ahead_ns;
  std::unique_ptr<Node> node;

 private:
  friend class SimCluster;
  void finish_start(const std::function<void(Result<Started, std::string>)>& done);

  SimCluster& cluster_;
  SimMachine& machine_;
  SimExecutor rules_, disk_;
  SimEtcd::Client etcd_;
  SimWires::Port network_;
  bool starting_ = false, leaving_ = false;
};

/// Publishes to every broker that has clients, and checks the claims of the protocol after each
/// confirm and each change in etcd.
class SimCluster {
 public:
  explicit SimCluster(uint32_t seed = 1) : time(seed) {
    (void)set_log_levels(std::getenv("TARRY_SIM_LOG") != nullptr ? "" : "cluster=off");
    wires.is_stuck = [this](const std::string& name) {
      return (*this)[name].disk.hangs && !(*this)[name].process->source;
    };
    wires.on_control = [this](const std::string& name, std::string& text) {
      inspect((*this)[name], text);
    };
    etcd.on_change = [this] { check_nodes_in_sync(); };
    publish_regularly();
  }
  ~SimCluster() {
    for (auto& [name, machine] : machines) machine.process.reset();
    time.clear();
    (void)set_log_levels("");
  }

  Timeline time;
  SimEtcd etcd{time};
  SimWires wires{time};
  std::map<std::string, SimMachine> machines;
  int64_t publish_interval_ms = 50;
  bool publishing = true;
  bool accepts_loss = false;  // The claims are not checked.
  Records confirmed;
  std::map<std::string, int> confirms_by;  // machine
  int64_t last_confirm_ms = 0, longest_pause_ms = 0;
  std::string violation;  // the first claim that did not hold

  SimMachine& operator[](const std::string& name) {
    return machines.try_emplace(name, time, name, 100'000 * (machines.size() + 1)).first->second;
  }
  Node& node(const std::string& name) { return *(*this)[name].process->node; }
  ClusterStatus status(const std::string& name) { return node(name).status(); }

  void start(const std::string& name, const RestartNote& note = {}) {
    SimMachine& machine = (*this)[name];
    wires.powered_off.erase(name);
    machine.exit_line.clear();
    machine.options.restart = note;
    auto process = std::make_shared<SimProcess>(*this, machine);
    auto opened = Node::open(machine.options, {process->etcd_, process->network_, *process,
                                               *machine.files, machine.clock, process->rules_,
                                               process->disk_, [this] { return time.random(); }});
    if (!opened) {
      machine.exit_line = opened.error();
      return;
    }
    process->node = std::move(*opened);
    process->node->start();
    machine.process = std::move(process);
  }
  void kill(const std::string& name) { (*this)[name].process.reset(); }
  void stop(const std::string& name) {
    (*this)[name].process->leave([] {});
  }
  void cut_power(const std::string& name) {
    SimMachine& machine = (*this)[name];
    wires.powered_off.insert(name);
    kill(name);
    machine.files->reboot(FaultyFileSystem::Survives::nothing, 1);
    machine.disk.written = machine.disk.synced;
    machine.disk.hangs = false;
    machine.options.boot_id += "+";
  }
  void replace_disk(const std::string& name) {
    kill(name);
    (*this)[name].disk = {};
    (*this)[name].files = std::make_unique<FaultyFileSystem>();
    (*this)[name].joined_epoch = 0;
    if (const auto token = tokens_.extract(name)) lost_tokens_.insert(token.mapped());
  }

  /// Gives a stopped node an earlier or a damaged disk. It lacks confirmed records until it is
  /// repaired, although it stays in sync.
  void spoil_disk(const std::string& name, const SimDisk& disk) {
    (*this)[name].disk = disk;
    (*this)[name].disk.written = disk.synced;
    (*this)[name].spoiled = true;
  }

  void run(int64_t ms) {
    while (ms-- > 0) time.advance();
  }
  /// Reports whether `reached` became true in time.
  [[nodiscard]] bool run_until(int64_t limit_ms, const std::function<bool()>& reached) {
    for (; !reached(); limit_ms -= 10) {
      if (limit_ms <= 0) return false;
      run(10);
    }
    return true;
  }
  /// Reports whether a message that is published from now on is confirmed in time.
  [[nodiscard]] bool confirms_within(int64_t limit_ms) {
    return run_until(limit_ms, [this, last = last_record_] {
      return !confirmed.empty() && *confirmed.rbegin() > last;
    });
  }

  ClusterState state() const { return decode_state(etcd.value("state")).value_or(ClusterState{}); }
  /// Returns the names of the nodes in sync, such as "abc".
  std::string in_sync() const {
    std::string names;
    for (const auto& [name, token] : state().in_sync) names += name;
    return names;
  }
  /// Returns the machine whose broker has clients in the newest epoch, or "".
  std::string leader() const {
    const SimMachine* best = nullptr;
    for (const auto& [name, machine] : machines) {
      if (machine.process && machine.process->has_clients &&
          (best == nullptr || machine.process->epoch > best->process->epoch))
        best = &machine;
    }
    return best != nullptr ? best->name : "";
  }

 private:
  friend class SimProcess;

  void publish_regularly() {
    for (auto& [name, machine] : machines) {
      SimProcess* process = machine.process.get();
      if (publishing && process != nullptr && process->has_clients && !process->blocked &&
          !process->life->paused())
        process->source->publish(++last_record_);
    }
    time.after(publish_interval_ms, [this] { publish_regularly(); });
  }

  void confirm(const SimMachine& by, const Records& records) {
    if (!by.process->has_clients || records.empty()) return;
    confirmed.insert(records.begin(), records.end());
    ++confirms_by[by.name];
    longest_pause_ms = std::max(longest_pause_ms, time.now_ms() - last_confirm_ms);
    last_confirm_ms = time.now_ms();
    for (const auto& [name, machine] : machines) {
      if (machine.process && machine.process->epoch > by.process->epoch &&
          !std::ranges::includes(machine.disk.written, records))
        violate(by.name + " confirms what the later leader " + name + " lacks");
    }
    check_nodes_in_sync(records);
  }

  void inspect(SimMachine& sender, const std::string& text) {
    if (text.find("hello") == std::string::npos) return;
    const ControlMessage message = decode_message(text).value();
    if (message.type == ControlMessage::Type::hello) check_epoch(sender, message.epoch);
  }
  /// A node is about to follow or to lead in `epoch`.
  void check_epoch(SimMachine& machine, uint64_t epoch) {
    if (machine.member().seen.epoch < epoch)
      violate(machine.name + " acts in an epoch that is not in its member file");
    if (epoch < std::exchange(machine.joined_epoch, epoch))
      violate(machine.name + " goes back to an earlier epoch");
  }

  void check_nodes_in_sync() {
    for (auto& [name, machine] : machines) {
      const auto record = decode_node(etcd.value("nodes/" + machine.options.node));
      if (record && record->address == name && !lost_tokens_.contains(record->token))
        tokens_[name] = record->token;
    }
    state_ = state();
    check_nodes_in_sync(confirmed);
  }
  void check_nodes_in_sync(const Records& records) {
    for (const auto& [name, token] : tokens_) {
      const SimMachine& machine = machines.at(name);
      if (state_.has_in_sync(machine.options.node, token) && !machine.disk.unreadable &&
          !machine.spoiled && !std::ranges::includes(machine.disk.synced, records))
        violate(name + " is in sync, but lacks a record that was confirmed");
    }
  }
  void violate(const std::string& claim) {
    if (violation.empty() && !accepts_loss)
      violation = "at " + std::to_string(time.now_ms()) + " ms, " + claim;
  }

  uint64_t last_record_ = 1000;                // Lower ones are for data that a test brings.
  std::map<std::string, std::string> tokens_;  // that belong to each machine's present disk
  std::set<std::string> lost_tokens_;
  ClusterState state_;
};

inline SimProcess::SimProcess(SimCluster& cluster, SimMachine& machine)
    : life(std::make_shared<Life>(cluster.time)),
      cluster_(cluster),
      machine_(machine),
      rules_(life, 0),
      disk_(life, 3, [&machine] { return machine.disk.hangs; }),
      etcd_(cluster.etcd, machine.name, life),
      network_(cluster.wires, machine.name, life) {}

inline Result<std::unique_ptr<Replica>, ReplicaFailure> SimProcess::open_replica() {
  if (machine_.disk.unreadable)
    return ReplicaFailure{make_error_code(StoreError::damaged), "bad definitions"};
  machine_.disk.used = true;
  return std::unique_ptr<Replica>(
      std::make_unique<SimReplica>(cluster_.time, machine_.disk, has_replica));
}

inline void SimProcess::start_broker(bool /*after_recovery*/,
                                     std::function<void(Result<Started, std::string>)> done) {
  if (has_replica) cluster_.violate(machine_.name + " starts its broker while it still follows");
  cluster_.check_epoch(machine_, node->status().epoch);
  starting_ = true;
  disk_.post_after(machine_.start_ms, [this, done] { finish_start(done); });
}

inline void SimProcess::finish_start(
    const std::function<void(Result<Started, std::string>)>& done) {
  if (leaving_) return;
  if (machine_.start_hangs) return disk_.post_after(100, [this, done] { finish_start(done); });
  starting_ = false;
  if (!machine_.start_error.empty()) return done(machine_.start_error);
  machine_.disk.used = true;
  epoch = node->status().epoch;
  if (epoch == cluster_.state_.version.epoch &&
      !std::ranges::includes(machine_.disk.written, cluster_.confirmed))
    cluster_.violate(machine_.name + " leads without a record that was confirmed");
  if (!time_ahead_ns)
    time_ahead_ns = machine_.clock.system_now().ns - machine_.clock.steady_now().ns;
  has_clients = machine_.port_error.empty();
  source.emplace(cluster_.time, life, machine_.disk, epoch,
                 [this](const Records& records) { cluster_.confirm(machine_, records); });
  done(Started{&*source, *time_ahead_ns});
  if (!has_clients) node->report_closed_ports(machine_.port_error);
}

inline void SimProcess::leave(std::function<void()> then) {
  if (std::exchange(leaving_, true)) return;
  // A real host needs a moment to close its clients, during which they may still get confirms.
  life->after(20, [this, then] {
    has_clients = false;
    node->stop([this, then] {
      if (source && source->open_feeds() != 0) cluster_.violate("a feed outlives its source");
      life->after(0, [&machine = machine_, then] {
        machine.process->node->record_clean_stop();
        machine.process.reset();
        then();
      });
    });
  });
}

inline void SimProcess::restart(const RestartNote& note, bool) {
  const auto start_anew = [&cluster = cluster_, &machine = machine_, note] {
    machine.process.reset();
    ++machine.restarts;
    cluster.start(machine.name, note);
  };
  if (leaving_) return;
  if (starting_ &&
      machine_.start_hangs) {  // The main thread cannot help, so the restart is forced.
    leaving_ = true;
    return life->after(600, start_anew);
  }
  leave(start_anew);
  life->after(2000, start_anew);
}

}  // namespace tarry::cluster::sim
