#pragma once

#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>

#include "cluster/coordinator_session.h"
#include "cluster/follower_links.h"

namespace tarry::cluster {

/// The node that led the epoch before, and its token. Both are "" if no other node did.
struct Predecessor {
  std::string node, token;
  bool is_spare = false;  // Confirms do not wait for it to come back.
};

/// Decides on a leader for whom confirms wait, and makes all of its changes to the key `state`.
///
/// Confirms wait for the set that is known to be stored, for every set that was sent since, and for
/// the nodes that are about to join. Each change compares the revision of the known state, so one
/// newer revision settles all changes that are in doubt.
class InSyncSet {
 public:
  /// Changes a state on behalf of an operator. It must not add to the nodes in sync.
  using Amendment = std::function<void(ClusterState&)>;

  /// The session's view must have the state that this process has won.
  InSyncSet(NodeContext& context, CoordinatorSession& session, FollowerLinks& links,
            Predecessor predecessor);

  /// Takes the view's state if it is a later one of this epoch.
  void observe();
  /// While `commits_wait` for the leader's own disk, so do its comparisons with the followers.
  void step(ChangeSource& source, const Amendment& amend, bool commits_wait);
  /// Puts the predecessor back if the election has dropped it. It still has everything, because
  /// nothing passes before the first step(). Returns false while that change is not stored.
  bool readmit_predecessor();

  const ClusterState& state() const { return state_; }
  const Predecessor& predecessor() const { return predecessor_; }
  int64_t revision() const { return revision_; }
  /// Reports whether the coordinator has the state that this leader knows.
  bool is_stored() const;
  bool is_in_doubt() const { return !in_doubt_.empty(); }
  uint32_t min_in_sync() const { return state_.min_in_sync(context_.options.min_in_sync); }
  /// Returns the other members that are in the set or may be.
  std::set<std::string> possible_members() const;
  /// The nodes of the set that do not keep up, each with the reason.
  const std::map<std::string, std::string>& laggards() const { return laggards_; }
  /// Reports whether fewer nodes keep up than are required.
  bool is_short() const { return state_.in_sync.size() - laggards_.size() < min_in_sync(); }
  /// Returns for how long confirms have waited for a change that is not stored yet, or 0.
  int64_t stuck_ms() const { return stuck_since_ms_ ? context_.since_ms(*stuck_since_ms_) : 0; }

 private:
  /// A follower outside the set that has caught up.
  struct Applicant {
    int64_t since_ms = 0;
    std::optional<uint64_t> position;  // what it must acknowledge, once confirms wait for it
  };
  /// Says why a follower does not keep up, or returns "".
  std::string complaint(const ChangeSource& source, const std::string& node,
                        const std::string& id) const;
  void review_applicants(ChangeSource& source);
  bool may_join(const std::string& node, const Applicant& applicant, int64_t lag_ms) const;
  /// Reports whether a node has answered at about the time when the laggards fell behind, or later.
  bool is_heard(const std::string& node, const std::string& token) const;
  ClusterState wanted_state(const ChangeSource& source) const;
  void propose(ClusterState next);
  uint64_t update_source(ChangeSource& source);
  void note_setback(const std::string& node);
  void forget_strangers(ChangeSource& source);

  NodeContext& context_;
  CoordinatorSession& session_;
  FollowerLinks& links_;
  Predecessor predecessor_;
  ClusterState state_;
  int64_t revision_ = 0;
  RequestPace pace_;
  uint64_t proposals_ = 0;
  std::map<uint64_t, std::set<std::string>> in_doubt_;  // the members of each open proposal
  std::map<std::string, Applicant> applicants_;         // by member id
  std::map<std::string, std::string> laggards_, drop_reasons_;
  std::map<std::string, std::pair<int64_t, int64_t>> setbacks_ms_;  // the last two of each node
  std::map<std::string, std::string> fed_;  // the node of each member that the source knows
  std::set<std::string> awaited_, forgotten_;
  int64_t all_kept_up_ms_ = context_.now_ms();
  bool commits_wait_ = false;
  std::optional<bool> held_;  // as the source was told last
  std::optional<int64_t> serving_since_ms_, stuck_since_ms_;
};

}  // namespace tarry::cluster
