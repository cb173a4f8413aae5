#pragma once

#include <atomic>
#include <cstdint>

#include "main/self_restart.h"
#include "tarrymq/cluster/executor.h"

namespace tarry {

/// Restarts a leader that cannot restart itself, because its threads wait for a disk or for the
/// reader of the log. It has a thread of its own, which writes to neither. Any thread may call it.
class RestartWatch {
 public:
  /// `rules` is the node's executor. Both arguments must outlive the watch.
  RestartWatch(const SelfRestart& self, cluster::Executor& rules) : self_(self), rules_(rules) {}

  /// Executes the program anew if this process is still there after `delay_ms`.
  void force_after(int64_t delay_ms, const cluster::RestartNote& note);
  /// From now on, it does so if the node's executor runs no task for `patience_ms`. Such a leader
  /// renews no lease, but would go on serving its clients beside the next one.
  void watch_rules(int64_t patience_ms);
  /// Nothing is forced after this call.
  void stop() { thread_.stop(); }

 private:
  void check_rules(int64_t patience_ms);
  [[noreturn]] void force(const cluster::RestartNote& note) const;

  const SelfRestart& self_;
  cluster::Executor& rules_;
  /// It adds up the checks without an answer, so a pause of the whole process does not count.
  std::atomic<int64_t> unanswered_ms_{0};
  cluster::ThreadExecutor thread_;
};

}  // namespace tarry
