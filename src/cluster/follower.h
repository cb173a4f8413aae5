#pragma once

#include <memory>
#include <optional>
#include <string>

#include "cluster/coordinator_session.h"
#include "cluster/local_replica.h"

namespace tarry::cluster {

/// Keeps a link to the leader of the newest epoch, and gathers what is known about its fate.
class Follower {
 public:
  Follower(NodeContext& context, const CoordinatorSession& session, MemberFile& member,
           LocalReplica& replica)
      : context_(context), session_(session), member_(member), replica_(replica) {}

  /// Turns to the leader of `state`, and drops the link to any earlier one.
  void turn_to(const ClusterState& state);
  void step();
  /// Ends the link and makes no new one until turn_to() is called.
  void hang_up();
  /// Tells the leader that this node is about to stop, and goes on acknowledging meanwhile.
  void leave();
  /// Reports whether the leader has answered leave(), or is not worth waiting for.
  bool has_left() const;

  bool follows() const { return welcomed_; }
  /// Reports whether clients can be passed to the leader.
  bool leader_serves() const;
  /// Reports whether the leader's process is known to have ended or to have given up.
  bool leader_gone() const { return target_ && (fate_.gone || (fate_.reset && fate_.refused)); }
  /// Reports whether the leader has handed over, or its process has ended without a word.
  bool leader_retired() const { return !fate_.successor.empty() || (fate_.reset && fate_.refused); }
  /// Reports whether nothing speaks for a living leader.
  bool leader_silent() const;
  int64_t heard_ms() const { return fate_.heard_ms; }
  /// Reports whether a leader that has served this node has been out of reach for a lease's time.
  bool leader_lost() const;
  /// Names the node that the leader wants to be succeeded by, or is "".
  const std::string& successor() const { return fate_.successor; }
  /// Says why the leader cannot reach this node at its advertised address, or is "".
  const std::string& address_problem() const { return fate_.address_problem; }
  /// Says in a sentence why this node does not follow the leader.
  std::string waiting_for() const;

 private:
  /// What is known about the present target.
  struct Fate {
    bool gone = false, served = false;
    bool reset = false;    // It closed a link on which it had answered.
    bool refused = false;  // Nothing listened at the last attempt.
    int failures = 0;      // of attempts in a row
    int64_t heard_ms = kLongAgo, dialed_ms = kLongAgo;
    std::optional<int64_t> time_ahead_ns;
    std::string successor, problem, address_problem;
  };
  void dial();
  void handle(const PeerLink::Arrival& arrival);
  void take_time(const PeerLink::Arrival& ping);
  void note_address_problem(const std::string& problem);
  void link_ended(const LinkEnd& end);
  void drop_link();
  void note_problem(const std::string& problem);
  void send_pong();

  NodeContext& context_;
  const CoordinatorSession& session_;
  MemberFile& member_;
  LocalReplica& replica_;
  std::optional<LeaderRecord> target_;
  Fate fate_;
  std::shared_ptr<PeerLink> link_;
  bool answered_ = false, welcomed_ = false, released_ = false;  // on the present link
  int64_t stamp_ms_ = 0, pong_ms_ = kLongAgo;
  uint64_t told_data_epoch_ = 0;
  std::optional<int64_t> leaving_since_ms_;
};

}  // namespace tarry::cluster
