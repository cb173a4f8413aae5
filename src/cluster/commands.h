#pragma once

#include <functional>
#include <list>
#include <map>
#include <optional>
#include <string>
#include <vector>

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

  /// Applies the changes that commands want or wait for to the leader's next state.
  void amend(ClusterState& state) const;
  /// Returns the answers of the commands that have ended. Send them once the status shows that.
  std::vector<std::function<void()>> step();
  /// Refuses all open commands and all later ones.
  void close();

  /// Call it when this node is elected. It is `chosen` if its predecessor has handed over to it.
  void begin_term(bool chosen);
  /// Hands over to a preferred node when the time has come. Call it after the leader's step.
  void follow_preference();
  const std::string& preference() const { return preference_.text; }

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
  struct Preference {
    bool chosen = false;
    int64_t elected_ms = 0;
    uint32_t earlier_moves = 0, moves = 0;  // as the state had it, and as it should have it
    /// The preferred nodes that could lead, by their process and the number of their link.
    std::map<std::pair<std::string, uint64_t>, int64_t> fit_since_ms;
    std::string text;
  };
  /// What the nodes know of formats beyond the one in use.
  struct Formats {
    uint32_t common = 0, highest = 0;  // of the running nodes
    std::set<std::string> older, absent;
  };
  Formats survey_formats() const;
  void begin(Open command);
  /// Answers the command if this node does not lead.
  bool refused_without_lead(const Done& done) const;
  bool leads() const { return leader_ && leader_->serves() && !leader_->is_leaving(); }
  bool is_known(const std::string& node) const;
  bool is_running(const std::string& node) const;
  /// Returns the node that is the most ready to lead among those that `wanted` allows, or "".
  std::string ready_successor(const std::string& wanted) const;
  /// Says why this preferred node should not get the lead now, or returns "".
  std::string why_lead_stays(const std::string& name, const NodeRecord& node) const;
  void recover_as_leader(bool accept_loss, Done done);
  void recover_by_election(bool accept_loss, Done done);

  NodeContext& context_;
  CoordinatorSession& session_;
  const MemberFile& member_;
  std::optional<Leader>& leader_;
  std::list<Open> open_;
  Preference preference_;
  RequestPace recovery_pace_;
  bool closed_ = false;
};

}  // namespace tarry::cluster
