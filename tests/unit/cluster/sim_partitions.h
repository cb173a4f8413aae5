#pragma once

#include <fmt/format.h>

#include <bit>

#include "unit/cluster/sim_cluster.h"

// Plays a sequence of partitions on a cluster with the default settings, and checks the rule of
// docs/reference/clustering.md that a majority which can talk confirms within 15 seconds.

namespace tarry::cluster::sim {

/// The faults that hold for a while. Each letter is a node, and node a leads at first.
struct Phase {
  int64_t ms = 0;
  std::string cuts = {};        // "ab ca " means that nothing gets from a to b, or from c to a.
  std::string no_etcd = {};     // "*" means that etcd itself is away, which keeps the leases.
  std::string hanging = {};     // The start of their brokers hangs.
  std::string refusing = {};    // They can dial, but cannot be dialled.
  bool awaits_confirm = false;  // After `ms`, it goes on until the next confirm, if one is due.
};

struct Partitions {
  std::string names;
  std::vector<Phase> phases;
  uint32_t seed = 1;  // of the delays

  std::string text() const {
    std::string all = fmt::format("{{\"{}\", {{\n", names);
    for (const Phase& one : phases) {
      all += fmt::format("  {{{}, \"{}\", \"{}\", \"{}\", \"{}\", {}}},\n", one.ms, one.cuts,
                         one.no_etcd, one.hanging, one.refusing, one.awaits_confirm);
    }
    return all + fmt::format("}}, {}}}", seed);
  }
};

class PartitionPlayer {
 public:
  static constexpr int64_t kRuleMs = 15'000, kFurtherHangMs = 6000;

  explicit PartitionPlayer(const Partitions& plan) : sim(plan.seed), plan_(plan) {}

  /// Returns "" or what went wrong.
  std::string play() {
    sim.publish_interval_ms = 250;
    for (const char name : plan_.names) {
      sim.start({name});
      if (!sim.run_until(2000, [&] { return sim.in_sync().ends_with(name); })) return "no cluster";
    }
    for (const Phase& phase : plan_.phases) {
      if (std::string problem = play(phase); !problem.empty()) return problem;
    }
    return "";
  }

  SimCluster sim;
  int judged_phases = 0;
  int64_t longest_wait_ms = 0;  // in the phases with a limit of kRuleMs

 private:
  static bool has(const std::string& names, char name) { return names.find(name) != names.npos; }

  std::string play(const Phase& phase) {
    apply(phase);
    std::string leaders = possible_leaders(phase);
    bool is_due = has_majority(phase, leaders);
    const int64_t further = std::max<int64_t>(std::ssize(phase.hanging) - 1, 0);
    const int64_t end_ms = sim.time.now_ms() + phase.ms;
    judged_phases += is_due;
    for (int64_t since_ms = sim.time.now_ms();;) {
      const uint64_t newest = newest_confirmed();
      sim.run(50);
      if (!sim.violation.empty()) return sim.violation;
      for (const auto& [name, machine] : sim.machines) {
        if (!machine.process) return name + " has exited: " + machine.exit_line;
      }
      const int64_t now_ms = sim.time.now_ms();
      // After a confirm that has not waited for a node, nobody can know that it has all data.
      if (is_due && !phase.hanging.empty() && newest_confirmed() != newest) {
        const std::string in_sync = sim.in_sync();
        std::erase_if(leaders, [&](char name) { return !has(in_sync, name); });
        is_due = has_majority(phase, leaders);
        judged_phases -= !is_due;
      }
      if (is_due && further == 0) longest_wait_ms = std::max(longest_wait_ms, now_ms - since_ms);
      if (is_due && now_ms - since_ms > kRuleMs + further * kFurtherHangMs) return describe_wait();
      if (newest_confirmed() != newest) since_ms = now_ms;
      if (now_ms >= end_ms && (!is_due || !phase.awaits_confirm || since_ms == now_ms)) return "";
    }
  }

  uint64_t newest_confirmed() const { return sim.confirmed.empty() ? 0 : *sim.confirmed.rbegin(); }

  void apply(const Phase& phase) {
    sim.wires.cuts = {};
    sim.etcd.cut_off = sim.wires.refusing = {};
    for (size_t at = 0; at < phase.cuts.size(); at += 3)
      sim.wires.cuts.emplace(phase.cuts.substr(at, 1), phase.cuts.substr(at + 1, 1));
    sim.etcd.away = phase.no_etcd == "*";
    for (const char name : plan_.names) {
      if (has(phase.no_etcd, name)) sim.etcd.cut_off.insert({name});
      if (has(phase.refusing, name)) sim.wires.refusing.insert({name});
      sim[{name}].start_hangs = has(phase.hanging, name);
    }
  }

  /// While starts hang, a majority is of use only with a node in sync whose start does not.
  std::string possible_leaders(const Phase& phase) {
    if (phase.hanging.empty()) return plan_.names;
    // Nodes that have all hung before give each other more time, because they may just be slow.
    const auto has_hung = [&](char one) { return !sim[{one}].options.restart.disk_fault.empty(); };
    std::string names = sim.in_sync();
    std::erase_if(names, [&](char name) {
      return has(phase.hanging, name) ||
             (has_hung(name) && std::ranges::any_of(phase.hanging, has_hung));
    });
    return names;
  }

  /// Reports whether a majority reaches etcd and each other, and has one of the `leaders`.
  bool has_majority(const Phase& phase, const std::string& leaders) {
    for (unsigned chosen = 0; chosen < 1U << plan_.names.size(); ++chosen) {
      if (static_cast<size_t>(std::popcount(chosen)) != plan_.names.size() / 2 + 1) continue;
      std::string group;
      for (size_t at = 0; at < plan_.names.size(); ++at) {
        if ((chosen >> at & 1) != 0) group += plan_.names[at];
      }
      const auto talks = [&](char name) {
        return !sim.etcd.away && !has(phase.no_etcd, name) && !has(phase.refusing, name) &&
               std::ranges::none_of(group, [&](char other) {
                 return sim.wires.cuts.contains({{name}, {other}});
               });
      };
      const auto can_lead = [&](char name) { return has(leaders, name); };
      if (std::ranges::all_of(group, talks) && std::ranges::any_of(group, can_lead)) return true;
    }
    return false;
  }

  std::string describe_wait() {
    std::string text = fmt::format("no confirm in time; {} has won epoch {}, and {} are in sync\n",
                                   sim.state().leader, sim.state().version.epoch, sim.in_sync());
    for (const char name : plan_.names)
      text += fmt::format("{}: {}\n", name, sim.status({name}).waiting_for);
    return text;
  }

  const Partitions plan_;
};

/// Draws faults for two to five nodes. Each phase changes some of those of the phase before.
inline Partitions draw_partitions(uint32_t seed) {
  Timeline dice(seed);
  constexpr size_t kSizes[] = {3, 3, 3, 3, 3, 5, 5, 4, 3, 2};
  Partitions plan{std::string("abcde").substr(0, kSizes[seed % 10]), {}, seed};
  const auto some = [&](int percent) {
    std::string names;
    for (const char name : plan.names) names += dice.chance(percent) ? std::string{name} : "";
    return names;
  };
  const auto any = [&] { return std::string{plan.names[dice.random() % plan.names.size()]}; };
  const auto draw_cuts = [&] {
    const int64_t shape = dice.between(0, 6);
    const std::string side = shape == 0 ? some(50) : any();
    std::string cuts;
    for (const char from : plan.names) {
      for (const char to : plan.names) {
        const bool leaves = side.find(from) != side.npos, enters = side.find(to) != side.npos;
        const bool by_shape[] = {
            leaves != enters, leaves != enters, leaves, enters, dice.chance(25), true, false};
        if (from != to && by_shape[shape]) cuts += {from, to, ' '};
      }
    }
    return cuts;
  };
  Phase phase;
  for (int64_t left = dice.between(2, 6); left > 0; --left) {
    if (dice.chance(75)) phase.cuts = draw_cuts();
    if (dice.chance(50)) phase.no_etcd = dice.chance(10) ? "*" : some(dice.chance(50) ? 0 : 40);
    if (dice.chance(30)) phase.hanging = dice.chance(70) ? any() : some(25);
    phase.refusing = dice.chance(8) ? any() : "";
    phase.ms = dice.between(0, dice.chance(15) ? 30'000 : 8000);
    phase.awaits_confirm = dice.chance(40);
    plan.phases.push_back(phase);
  }
  // The last phase always has a majority, whose links to the other nodes stay as they are.
  std::string group;
  while (group.size() <= plan.names.size() / 2) {
    if (const std::string name = any(); group.find(name) == group.npos) group += name;
  }
  const auto is_inside = [&](char name) { return name == '*' || group.find(name) != group.npos; };
  const std::string cuts = std::exchange(phase.cuts, "");
  for (size_t at = 0; at < cuts.size(); at += 3) {
    if (!is_inside(cuts[at]) || !is_inside(cuts[at + 1])) phase.cuts += cuts.substr(at, 3);
  }
  std::erase_if(phase.no_etcd, is_inside);
  std::erase_if(phase.refusing, is_inside);
  phase.ms = dice.between(0, 8000);
  phase.awaits_confirm = true;
  plan.phases.push_back(phase);
  return plan;
}

/// Leaves out phases and single faults for as long as the plan still fails.
inline Partitions shrink(Partitions plan) {
  const auto try_without = [&plan](const std::function<void(Partitions&)>& remove) {
    Partitions less = plan;
    remove(less);
    if (!PartitionPlayer(less).play().empty()) plan = std::move(less);
  };
  for (std::string before; std::exchange(before, plan.text()) != plan.text();) {
    for (size_t at = plan.phases.size(); at-- > 0;) {
      try_without([&](Partitions& less) {
        less.phases.erase(less.phases.begin() + static_cast<std::ptrdiff_t>(at));
      });
    }
    for (size_t at = 0; at < plan.phases.size(); ++at) {
      for (const auto faults : {&Phase::cuts, &Phase::no_etcd, &Phase::hanging, &Phase::refusing}) {
        const size_t width = faults == &Phase::cuts ? 3 : 1;
        for (size_t end = (plan.phases[at].*faults).size(); end > 0; end -= width)
          try_without(
              [&](Partitions& less) { (less.phases[at].*faults).erase(end - width, width); });
      }
    }
  }
  return plan;
}

}  // namespace tarry::cluster::sim
