#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string>

#include "cluster/cluster_view.h"
#include "cluster/coordinator_session.h"

namespace tarry::cluster {

/// What a node knows about its own data before it leads.
struct Standing {
  Stamp stamp;
  bool damaged = false;
  /// A loss on the disk cannot have escaped this process (SelfWitness).
  bool warm = false;
  /// The settings ask for only one disk, and the node has given the others time to start.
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

/// Decides whether a node may lead without a witness. It may if it has had all confirmed data, and
/// its machine has run ever since, so that no loss on the disk can have escaped it.
///
/// A machine that comes back from a snapshot of its memory believes that too, but it has lost its
/// lease. So has a node that was cut off from etcd or has restarted itself. Another node's clock
/// tells them apart, because only the machine from the snapshot has missed some time.
class SelfWitness {
 public:
  SelfWitness(NodeContext& context, const CoordinatorSession& session);

  /// Call it first in each step.
  void step();
  /// Notes that the node has all confirmed data, and has heard the cluster at `heard_ms`.
  void note_whole(int64_t heard_ms);
  /// Takes the time of day with which another node has just answered a question of `asked_ms`.
  void compare_clock(int64_t asked_ms, int64_t system_ms);

  /// Damage that a restart has found ends what the earlier process knew.
  bool vouches(bool damaged) const { return holds_lease() && (firsthand_ || !damaged); }
  /// Returns what the process that replaces this one may rely on.
  std::optional<UnbrokenRun> legacy() const;

 private:
  bool holds_lease() const { return lease_ != 0 && vouched_lease_ == session_.lease(); }
  UnbrokenRun run_from_now() const;

  NodeContext& context_;
  const CoordinatorSession& session_;
  bool whole_, firsthand_ = false;
  std::optional<UnbrokenRun> run_;  // It is empty after a pause.
  /// It replaces `run_` when the lease has outlived it, which forgives pauses and steps of the
  /// clock.
  UnbrokenRun next_run_;
  int64_t lease_ = 0, lease_since_ms_ = 0, vouched_lease_ = 0;
};

}  // namespace tarry::cluster
