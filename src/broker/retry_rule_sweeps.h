#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "broker/core.h"

namespace tarry {

/// Brings the queues of a vhost up to date after its retry rules have changed. A sweep visits them
/// in slices, one in each turn of the first shard, so that neither that shard's clients nor the
/// users of the registry wait for all of it. Only the first shard may use this class.
class RetryRuleSweeps {
 public:
  explicit RetryRuleSweeps(Core& core) : core_(core) {}

  /// Calls `done` when every queue has been sent the settings that follow from the present rules.
  /// All calls that come during a sweep share the next one.
  void request(const std::shared_ptr<Vhost>& vhost, std::function<void()> done);

 private:
  /// The queues that have just got retries from one rule and have no dead-letter exchange.
  struct Unprotected {
    uint64_t count = 0;
    std::string example;
  };
  struct Sweep {
    size_t left = SIZE_MAX;  // The queues below this position in the index are still to be visited.
    std::vector<std::function<void()>> served, waiting;
    std::map<std::string, Unprotected> unprotected;  // by the rule's name
  };

  void schedule_slice(const std::shared_ptr<Vhost>& vhost);
  void slice_taken();
  void run_slice(const std::shared_ptr<Vhost>& vhost);
  /// Returns true if the queue's settings have changed.
  static bool visit(const Vhost& vhost, QueueEntry& entry, Sweep& sweep);
  void finish(const std::shared_ptr<Vhost>& vhost);

  Core& core_;
  std::map<const Vhost*, Sweep> sweeps_;
  size_t slices_in_mail_ = 0;
  std::deque<std::shared_ptr<Vhost>> paused_;  // Their sweeps wait until a slice has been taken.
};

}  // namespace tarry
