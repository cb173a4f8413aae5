#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "broker/core.h"
#include "broker/policy/settings_wait.h"

namespace tarry {

/// Brings the queues and exchanges of a vhost up to date after its policies or retry rules have
/// changed. A sweep runs in slices, and visits only the names that begin with the prefix of a
/// changed pattern. Only the first shard may use this class.
class RuleSweeps {
 public:
  explicit RuleSweeps(Core& core) : core_(core) {}

  /// `changed` has the patterns of the rules that were added, replaced or removed. Calls `done`
  /// when every queue has taken the settings that follow from the present rules, and has stored
  /// its backlog if they ask for that. All calls that come during a sweep share the next one.
  void request(const std::shared_ptr<Vhost>& vhost, std::vector<Pattern> changed,
               std::function<void()> done);

 private:
  /// The queues that have just got retries from one rule and have no dead-letter exchange.
  struct Unprotected {
    uint64_t count = 0;
    std::string example;
  };
  struct Sweep {
    std::vector<Pattern> patterns;
    std::vector<std::function<void()>> done;
    std::shared_ptr<SettingsWait> wait = std::make_shared<SettingsWait>();
    size_t sorted_in = 0;            // So many patterns have their prefix in `prefixes`.
    std::set<std::string> prefixes;  // The first one is being swept.
    bool knows_targets = false;
    bool at_exchanges = false;
    std::string next_name;
    std::map<std::string, Unprotected> unprotected;  // by the rule's label

    bool may_affect(std::string_view name) const;
  };
  struct Sweeps {
    Sweep running, next;
  };
  using Updates = std::vector<std::pair<std::shared_ptr<QueueHandle>, QueueSettings>>;

  bool run_slice(Vhost& vhost, Slice& slice);
  void sweep_names(Vhost& vhost, Sweep& sweep, Slice& slice, Updates& updates) const;
  /// Returns true if the queue's settings have changed.
  static bool visit(const Vhost& vhost, QueueEntry& entry, Sweep& sweep);
  void finish(const Vhost& vhost, Sweep sweep);

  Core& core_;
  std::map<const Vhost*, Sweeps> sweeps_;
  std::map<const Vhost*, std::weak_ptr<SettingsWait>> waits_;  // of the last sweep that has ended
};

}  // namespace tarry
