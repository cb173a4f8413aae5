#pragma once

#include <optional>
#include <string>

#include "cluster/coordinator_session.h"
#include "cluster/follower.h"
#include "cluster/in_sync_set.h"
#include "cluster/witnesses.h"

namespace tarry::cluster {

/// Founds the cluster, or campaigns when it has no leader. It never evaluates an answer: a process
/// has won when it reads a state that names its instance.
class Candidate {
 public:
  Candidate(NodeContext& context, CoordinatorSession& session, MemberFile& member,
            const LocalReplica& replica, const Follower& follower, const SelfWitness& witness)
      : context_(context),
        session_(session),
        member_(member),
        replica_(replica),
        follower_(follower),
        witness_(witness),
        started_ms_(context.now_ms()),
        disk_fault_(context.options.restart.disk_fault) {}

  /// Call it while no cluster exists. Returns a sentence that says what the node waits for.
  std::string found();
  /// Call it while the view has a state without a fault. Returns such a sentence if the cluster has
  /// no leader, and "" otherwise.
  std::string campaign();
  /// Requires that the view has a state.
  Standing standing() const;
  bool lacks_witness() const { return lacks_witness_; }
  /// Says what was wrong with this node's disk when it gave up the lead, or is "". That stands
  /// until another leader has done well for a while, or a fault of all nodes would make the lead
  /// circle.
  const std::string& disk_fault() const { return disk_fault_; }
  /// Returns the leader before `epoch`, if this node has campaigned for that epoch.
  Predecessor predecessor(uint64_t epoch) const {
    return epoch == claimed_epoch_ ? predecessor_ : Predecessor{};
  }

 private:
  void review_disk_fault();
  bool is_cut_off(const std::string& node) const;
  /// A node with a higher number is more likely to get enough followers.
  int connectedness(const std::string& node) const;
  bool can_spare_leader() const;
  bool lead_is_vacant() const;
  /// Returns the other running nodes that could be elected.
  std::set<std::string> rivals() const;
  bool lets_rivals_go_first(bool is_behind) const;
  /// Reports whether one of these rivals would probably make a better leader.
  bool is_less_fit_than(const std::set<std::string>& others) const;
  /// Reports whether the disk has just taken a write, and otherwise causes one.
  bool disk_works();
  void claim_lead(ClusterState state);

  NodeContext& context_;
  CoordinatorSession& session_;
  MemberFile& member_;
  const LocalReplica& replica_;
  const Follower& follower_;
  const SelfWitness& witness_;
  const int64_t started_ms_;
  std::string disk_fault_;
  int64_t well_led_since_ms_ = started_ms_;
  int64_t better_since_ms_ = started_ms_;  // The leader is cut off, and this node is not.
  RequestPace pace_;
  std::optional<int64_t> vacant_since_ms_;
  uint64_t judged_epoch_ = 0, vacant_epoch_ = 0, claimed_epoch_ = 0;
  Predecessor predecessor_;
  bool lacks_witness_ = false;
};

}  // namespace tarry::cluster
