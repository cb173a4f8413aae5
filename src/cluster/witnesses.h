#pragma once

#include <set>
#include <string>

#include "cluster/cluster_view.h"

namespace tarry::cluster {

/// What a node knows about its own data before it leads.
struct Standing {
  Stamp stamp;
  bool damaged = false;
  /// This process has followed a leader, so a loss on the disk cannot have escaped it.
  bool warm = false;
  /// The cluster confirms on a single disk, and the node has given the others time to start.
  bool is_enough = false;
  /// The process has restarted itself to hand the lead over, so its machine has not been down.
  bool handed_over = false;
};

/// What the other nodes in sync say about their data, compared with this node's.
struct Testimony {
  bool may_lead = false;
  std::set<std::string> ahead;   // They have a better copy, and could lead.
  std::set<std::string> unfit;   // They have a better copy, but report trouble.
  std::set<std::string> silent;  // They have not said how far their data goes.
  std::string troubles;          // A sentence for each unfit node.

  /// Says in a sentence why the node may not lead.
  std::string waiting_for() const;
};

/// A node that has restarted cannot know whether its disk has lost the last changes. If a second
/// node in sync has no more, one of the two would have them, so they were never confirmed. Only
/// nodes that have seen `epoch` count, because the others may still acknowledge an earlier leader.
Testimony hear_witnesses(const ClusterView& view, const ClusterState& state, const std::string& me,
                         const Standing& mine, uint64_t epoch);

}  // namespace tarry::cluster
