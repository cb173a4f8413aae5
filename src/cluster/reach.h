#pragma once

#include <map>
#include <memory>
#include <set>
#include <string>

#include "cluster/peer_link.h"
#include "cluster/witnesses.h"

namespace tarry::cluster {

/// Finds out which of the other nodes this one cannot reach. All nodes report that in their keys,
/// so each can tell who would get enough followers (ClusterView::is_cut_off).
class Reach {
 public:
  Reach(NodeContext& context, SelfWitness& witness) : context_(context), witness_(witness) {}

  /// It asks all running nodes while the cluster is `unsettled`, and otherwise only those that have
  /// not answered.
  void step(const ClusterView& view, bool unsettled);
  const std::set<std::string>& unreached() const { return unreached_; }

 private:
  struct Question {
    std::string instance;  // of the node when it was asked
    int64_t asked_ms = kLongAgo;
    std::shared_ptr<PeerLink> link;  // null once it is answered or has failed
  };
  void collect(const std::string& node, Question& question);

  NodeContext& context_;
  SelfWitness& witness_;
  std::map<std::string, Question> questions_;
  std::set<std::string> unreached_;
};

/// Finds out whether a follower can be reached at the address that it advertises. A follower only
/// dials, so a wrong address would otherwise go unnoticed until the node is elected.
class AddressCheck {
 public:
  /// `hello` is the follower's greeting.
  AddressCheck(NodeContext& context, const ControlMessage& hello)
      : context_(context), node_(hello.node), instance_(hello.instance), address_(hello.address) {}

  void step();
  /// Ends the checks.
  void stop();
  /// Says why the follower cannot be reached, or is "".
  const std::string& problem() const { return problem_; }

 private:
  void note_success();
  void note_failure(const std::string& cause);

  NodeContext& context_;
  const std::string node_, instance_, address_;
  std::shared_ptr<PeerLink> probe_;
  int64_t next_probe_ms_ = kLongAgo;
  int failures_ = 0;
  bool stopped_ = false;
  std::string problem_;
};

}  // namespace tarry::cluster
