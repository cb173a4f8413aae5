#pragma once

#include <functional>
#include <list>
#include <optional>
#include <string>

#include "cluster/leader.h"

namespace tarry::cluster {

/// Carries out the commands of operators. Each one is tried in every step until it has an answer.
class Commands {
 public:
  using Done = ClusterControl::Done;

  /// `leader` is empty until this node is elected.
  Commands(NodeContext& context, CoordinatorSession& session, const MemberFile& member,
           std::optional<Leader>& leader)
      : context_(context), session_(session), member_(member), leader_(leader) {}

  void hand_over(const std::string& node, Done done);
  void forget(const std::string& node, Done done);
  void finish_upgrade(Done done);
  void recover(bool accept_loss, Done done);

  /// Applies the changes that open commands want to the leader's next state.
  void amend(ClusterState& state) const;
  void step();
  /// Refuses all open commands and all later ones.
  void close();

 private:
  using Refusal = ClusterControl::Refusal;
  using Answer = Result<std::string, Refusal>;
  struct Open {
    Done done;
    std::function<std::optional<Answer>()> attempt;
    Refusal on_timeout;
    InSyncSet::Amendment amendment = {};
    bool needs_lead = true;
    int64_t since_ms = 0;
  };
  void begin(Open command);
  /// Answers the command if this node does not lead.
  bool refused_without_lead(const Done& done) const;
  bool leads() const { return leader_ && leader_->serves() && !leader_->is_leaving(); }
  bool is_known(const std::string& node) const;
  bool is_running(const std::string& node) const;
  /// Returns the node that is the most ready to lead among those that `wanted` allows, or "".
  std::string ready_successor(const std::string& wanted) const;
  void recover_as_leader(bool accept_loss, Done done);
  void recover_by_election(bool accept_loss, Done done);

  NodeContext& context_;
  CoordinatorSession& session_;
  const MemberFile& member_;
  std::optional<Leader>& leader_;
  std::list<Open> open_;
  RequestPace recovery_pace_;
  bool closed_ = false;
};

}  // namespace tarry::cluster
