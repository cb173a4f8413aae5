// Random faults on a simulated cluster. SimCluster checks after each event that every node in sync
// holds all that was confirmed, and that no two leaders confirm different histories. When the
// faults are over, the cluster has to work again. TARRY_SIM_SEEDS=FIRST-LAST runs other seeds.

#include <cstdio>

#include "unit/cluster/sim_cluster.h"

namespace tarry::cluster::sim {
namespace {

class RandomFaults {
 public:
  explicit RandomFaults(uint32_t seed)
      : sim_(seed),
        names_(std::string("abcde").substr(0, size(seed))),
        has_slow_node_(seed % 4 == 2) {
    sim_.publish_interval_ms = 150;
    for (const char name : names_) {
      sim_[{name}].options.min_in_sync = seed % 3 == 0 ? 1 : 0;
      sim_[{name}].options.lease_seconds = 2;
      sim_[{name}].options.follower_timeout_ms = 1000;
      // The last one or two nodes are preferred, or none is.
      sim_[{name}].options.preferred = names_.back() - name < static_cast<int>(seed % 5) - 2;
      sim_.start({name});
    }
  }

  /// Returns "" or what went wrong.
  std::string run() {
    sim_.etcd.late_percent = static_cast<int>(sim_.time.between(0, 3)) * 10;
    sim_.etcd.lost_percent = sim_.etcd.doubled_percent = sim_.etcd.late_percent / 3;
    for (int i = 0; i < 30 && sim_.violation.empty(); ++i) {
      sim_.run(sim_.time.between(0, sim_.time.chance(50) ? 100 : 2500));
      if (sim_.time.chance(35))
        heal_and_await_move();
      else
        cause_fault();
      // A node that is always a little behind lacks confirmed records at the moment when it joins.
      if (has_slow_node_) sim_[{names_.back()}].disk.sync_ms = sim_.time.between(160, 300);
    }
    heal();
    sim_.etcd.late_percent = sim_.etcd.lost_percent = sim_.etcd.doubled_percent = 0;
    const bool whole = sim_.run_until(60'000, [this] {
      start_all();
      return sim_.in_sync() == names_ && sim_.confirms_within(500);
    });
    if (!sim_.violation.empty()) return sim_.violation;
    std::string problem;
    for (const char name : names_) {
      if (!sim_[{name}].exit_line.empty()) return sim_[{name}].exit_line;
      if (!whole) problem += std::string{name} + ": " + sim_.status({name}).waiting_for + "\n";
    }
    return problem;
  }

 private:
  static constexpr char kStartError[] = "it does not start";

  static size_t size(uint32_t seed) { return seed % 8 == 0 ? 5 : seed % 8 == 1 ? 2 : 3; }
  std::string any_name() {
    return {names_[static_cast<size_t>(sim_.time.between(0, std::ssize(names_) - 1))]};
  }

  void cause_fault() {
    Timeline& time = sim_.time;
    const std::string name = time.chance(30) && !sim_.leader().empty() ? sim_.leader() : any_name();
    SimMachine& machine = sim_[name];
    if (!machine.process) return start(name);
    switch (time.between(0, 20)) {
      case 0:
        return sim_.kill(name);
      case 1:
        return sim_.cut_power(name);
      case 2:
        for (const char one : names_) sim_.cut_power({one});
        return;
      case 3:
        return sim_.stop(name);
      case 4:
        return machine.process->life->pause();
      case 5:
        return sim_.wires.cut(name, any_name());
      case 6:
        return void(sim_.wires.cuts.insert({name, any_name()}));
      case 7:
        return sim_.wires.reset_links_of(name);
      case 8:
        return void(sim_.etcd.cut_off.insert(name));
      case 9:
        sim_.etcd.away = time.chance(50);
        sim_.etcd.latency_ms = time.between(2, 800);
        return;
      case 10:
        for (const auto& [id, lease] : std::map(sim_.etcd.data.leases)) sim_.etcd.revoke(id);
        return;
      case 11:
        machine.disk.sync_ms = time.between(2, 1500);
        return;
      case 12:
        (time.chance(50) ? machine.disk.full : machine.disk.hangs) = true;
        return;
      case 13:
        return machine.process->node->hand_over(any_name(), [](const auto&) {});
      case 14:
        machine.start_ms = time.between(20, 3000);
        return;
      case 15:
        (time.chance(50) ? machine.start_error : machine.port_error) = kStartError;
        return;
      case 16:
        return void((time.chance(50) ? sim_.wires.refusing : sim_.wires.garbling).insert(name));
      case 17:
        return void(snapshots_.insert_or_assign(name, machine.disk));
      case 18:
        return restore_snapshot();
      case 19:
        (time.chance(50) ? machine.disk.commits_fail : machine.disk.reads_fail) = true;
        return sim_.run(time.between(0, 12'000));  // A leader may give way meanwhile.
      default:
        return replace_disk(name);
    }
  }

  /// No rule helps if the last copy is lost, so this happens once, and never with a minimum of one.
  bool may_lose_disk(const std::string& name) {
    const ClusterState state = sim_.state();
    return state.min_in_sync(sim_[name].options.min_in_sync) >= 2 &&
           !std::exchange(replaced_, true);
  }
  void replace_disk(const std::string& name) {
    if (may_lose_disk(name)) sim_.replace_disk(name);
  }
  void restore_snapshot() {
    if (snapshots_.empty() || !may_lose_disk(snapshots_.begin()->first)) return;
    const auto& [name, disk] = *snapshots_.begin();
    for (const char one : sim_.time.chance(50) ? names_ : name) sim_.cut_power({one});
    sim_.spoil_disk(name, disk);
    sim_.start(name);
  }

  void start(const std::string& name) {
    if (sim_[name].exit_line.empty() || sim_[name].exit_line == kStartError) sim_.start(name);
  }
  void start_all() {
    for (const char name : names_) {
      if (!sim_[{name}].process) start({name});
    }
  }

  void heal() {
    sim_.wires.cuts = {};
    sim_.etcd.cut_off = sim_.wires.refusing = sim_.wires.garbling = {};
    sim_.etcd.away = false;
    sim_.etcd.latency_ms = 2;
    for (const char name : names_) {
      SimMachine& machine = sim_[{name}];
      machine.disk.sync_ms = 2;
      machine.start_ms = 20;
      machine.start_error = machine.port_error = "";
      machine.disk.full = machine.disk.hangs = false;
      machine.disk.commits_fail = machine.disk.reads_fail = false;
      if (machine.process) machine.process->life->resume();
    }
    start_all();
  }

  /// The next fault then often strikes in the middle of a move to a preferred node.
  void heal_and_await_move() {
    heal();
    const auto has_moved = [this] { return sim_.state().preferred_moves != 0; };
    if (sim_[{names_.back()}].options.preferred && !sim_.leader().empty() &&
        !sim_[sim_.leader()].options.preferred && !has_moved() && !std::exchange(awaited_, true))
      (void)sim_.run_until(15'000, has_moved);
  }

  SimCluster sim_;
  const std::string names_;
  const bool has_slow_node_;
  std::map<std::string, SimDisk> snapshots_;
  bool replaced_ = false, awaited_ = false;
};

TEST(ClusterUnderRandomFaults, KeepsAllThatWasConfirmedAndEndsWithALeader) {
  unsigned first = 1, last = 40;
  if (const char* seeds = std::getenv("TARRY_SIM_SEEDS"))
    std::sscanf(seeds, "%u-%u", &first, &last);
  for (unsigned seed = first; seed <= last; ++seed)
    ASSERT_EQ(RandomFaults(seed).run(), "") << "with seed " << seed;
}

}  // namespace
}  // namespace tarry::cluster::sim
