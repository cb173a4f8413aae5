#pragma once

#include <map>
#include <optional>
#include <string>

#include "cluster/records.h"
#include "tarrymq/cluster/coordinator.h"

namespace tarry::cluster {

/// The cluster's keys at one instant. A revision is 0 if its key does not exist.
struct ClusterView {
  struct Registered : NodeRecord {
    int64_t revision = 0, lease = 0;
    /// A process that has won an epoch never follows or campaigns again.
    bool has_led() const { return seen.instance == instance; }
  };

  ClusterView() = default;
  explicit ClusterView(const Coordinator::Snapshot& snapshot);

  bool known = false;  // The coordinator has answered at least once.
  int64_t revision = 0, state_revision = 0, leader_revision = 0, leader_lease = 0;
  std::optional<ClusterState> state;  // It is also empty if the key cannot be parsed.
  std::optional<LeaderRecord> leader;
  std::map<std::string, Registered> nodes;

  /// Returns null if the node is not running.
  const Registered* find(const std::string& node) const;
  /// Reports whether fewer than `needed` running nodes, including `node`, can reach it. A node that
  /// reports nothing counts as one that can.
  bool is_cut_off(const std::string& node, uint32_t needed) const;
  /// Names a running node of the same cluster that has seen a state from which `known_state` does
  /// not descend, or returns "".
  std::string node_ahead_of(const ClusterState& known_state) const;
  /// Says in a sentence why a node with this record must not act on `state`, or returns "".
  std::string fault_for(const MemberRecord& member) const;
};

}  // namespace tarry::cluster
