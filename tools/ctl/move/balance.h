#pragma once

#include <optional>

#include "ctl/move/readers.h"
#include "ctl/move/shovels.h"

namespace ctl {

/// Counts for each queue what came to it on the old broker, and where that went. Each figure comes
/// from a counter of one of the brokers, and what no counter explains is called unaccounted for.
class Balance {
 public:
  /// The old broker's statistics are at most `lag` old.
  explicit Balance(std::chrono::milliseconds lag) : lag_(lag) {}
  /// TarryMQ's `ack` includes the deliveries that need none.
  bool acks_include_all = false;

  void note_shovels(const std::map<QueuePlace, Shovels::Status>& shovels);
  /// `why` says why its messages stay, if they do.
  void note_queue(const Json& queue, const std::string& why, const Readers& readers);
  /// Notes the queues that the old broker no longer has.
  void note_deletions(const Queues& there);
  /// A broker did not answer. If it has restarted, its counts are incomplete.
  void note_gap();
  Json rows() const;
  void print() const;

 private:
  /// Adds up a counter that may begin at 0 again.
  struct Sum {
    /// Returns false if it has.
    bool note(uint64_t count);
    std::optional<uint64_t> last;
    uint64_t total = 0;
  };
  struct Account {
    std::optional<MoveClock::time_point> lag_ends_at;
    Sum published, acked, moved;
    uint64_t found = 0, shown_late = 0, moved_before = 0, left = 0;
    std::string why, node;
    bool is_complete = true, is_deleted = false, was_read_there = false, may_wait = false;
  };
  std::chrono::milliseconds lag_;
  std::map<QueuePlace, Account> accounts_;
  bool has_looked_ = false;
};

}  // namespace ctl
