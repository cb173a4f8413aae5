#pragma once

#include <memory>
#include <string>

#include "cluster/peer_link.h"

namespace tarry::cluster {

/// Finds out whether a follower can be reached at the address that it advertises. A follower only
/// dials, so a wrong address would otherwise go unnoticed until the node is elected.
class AddressCheck {
 public:
  /// `hello` is the follower's greeting. Older programs name no address and are not checked.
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
