#pragma once

#include <string>
#include <vector>

#include "tarrymq/cluster/node.h"

namespace tarry {

/// Lets a node that has lost the lead execute its program anew, with the same process id,
/// arguments and environment. Blocked and pending signals carry over, so none is lost meanwhile.
class SelfRestart {
 public:
  /// Call it first in main(). After a restart, it closes the descriptors that the old process has
  /// opened. Those that the process has inherited from its parent stay open.
  SelfRestart(int argc, char** argv);

  /// Reports whether this process has come from execute(), and not from an operator's start.
  bool has_restarted() const { return restarted_; }
  /// What the old process has left for this one.
  const cluster::RestartNote& note() const { return note_; }
  /// Executes the image that is running, even if its file was replaced, so that losing the lead
  /// never upgrades a node. Any thread may call it. It returns only the error line.
  std::string execute(const cluster::RestartNote& note) const;
  /// Shuts down all sockets that the process has opened. execute() waits for threads that are stuck
  /// in the kernel, and clients and other nodes would hear nothing for that long.
  void cut_connections() const;

 private:
  const std::vector<std::string> arguments_;  // main() hides the secrets in its own.
  std::string name_;  // of the process, as `ps` shows it
  std::vector<int> inherited_;
  cluster::RestartNote note_;
  bool restarted_ = false;
};

}  // namespace tarry
