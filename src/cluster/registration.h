#pragma once

#include <memory>
#include <string>

#include "cluster/coordinator_session.h"
#include "cluster/peer_link.h"

namespace tarry::cluster {

/// Keeps the key `nodes/NAME` up to date, and thereby makes sure that only one process uses a name.
class Registration {
 public:
  Registration(NodeContext& context, CoordinatorSession& session)
      : context_(context), session_(session) {}

  void step(const NodeRecord& record);
  /// Reports whether the name is this process's. It stays so while the coordinator is away.
  bool claimed() const { return claimed_; }
  /// Says in a sentence why the name is not claimed yet.
  std::string waiting_for() const;

 private:
  /// Finds out whether the process that holds the name has ended.
  bool has_ended(const ClusterView::Registered& holder);

  NodeContext& context_;
  CoordinatorSession& session_;
  RequestPace pace_;
  bool claimed_ = false;
  // These describe the last other process that held the name.
  std::string holder_;
  bool holder_ended_ = false;
  int64_t held_since_ms_ = 0, probed_ms_ = kLongAgo;
  std::shared_ptr<PeerLink> probe_;
};

}  // namespace tarry::cluster
