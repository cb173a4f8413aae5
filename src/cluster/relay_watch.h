#pragma once

#include <map>
#include <memory>
#include <string>

#include "cluster/cluster_view.h"
#include "cluster/follower_links.h"

namespace tarry::cluster {

/// Has the leader close the clients that a lost node has passed on. TCP would take half a minute to
/// notice, and never does if the node's process hangs. A node may pass clients on without
/// following, so one that has no link is asked at its cluster port whether it still runs.
class RelayWatch {
 public:
  explicit RelayWatch(NodeContext& context) : context_(context) {}

  void step(const FollowerLinks& links, const ClusterView& view);
  /// Ends the questions that are under way.
  void stop();

 private:
  struct Watched {
    std::string address;
    int64_t heard_ms = 0;
    int64_t asked_ms = kLongAgo;
    std::optional<int64_t> unanswered_since_ms = {};
    std::shared_ptr<PeerLink> question = nullptr;
    bool given_up = false;
  };
  Watched& watch(const std::string& node);
  void ask(const std::string& node, Watched& watched);
  static void end_question(Watched& watched);
  static void note_life(Watched& watched, int64_t heard_ms);

  NodeContext& context_;
  std::map<std::string, Watched> nodes_;
};

}  // namespace tarry::cluster
