#pragma once

#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <set>
#include <string>

#include "tarrymq/cluster/node.h"

namespace tarry {

/// Carries the node's requests to the main thread, which waits for them and for signals.
class NodeRequests {
 public:
  struct Restart {
    cluster::RestartNote note;
    bool flush = false;
  };
  /// The requests that are open, and what the node has reported last.
  struct Open {
    std::function<void(Result<cluster::NodeHost::Started, std::string>)> start_broker;
    bool after_recovery = false;
    std::optional<Restart> restart;
    std::optional<std::string> failure;
    std::optional<int64_t> time_ahead_ns;
    std::set<std::string> lost_nodes;  // whose clients are still to be closed
    bool block_publishers = false;
  };

  /// The signals must be blocked. The error is a line for the operator.
  static Result<std::unique_ptr<NodeRequests>, std::string> open();
  ~NodeRequests();

  /// Any thread may call these three.
  void change(const std::function<void(Open&)>& edit);
  Open peek() const;
  void wake() const;

  /// Waits for wake() or a signal, for a second at most. Returns the signal's number or 0.
  int wait() const;

 private:
  NodeRequests(int signals, int event) : signals_(signals), event_(event) {}

  const int signals_, event_;
  mutable std::mutex mutex_;
  Open open_;
};

}  // namespace tarry
