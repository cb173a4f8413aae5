#pragma once

#include <set>

#include "ctl/move/readers.h"

namespace ctl {

/// Looks after the queues that delete themselves when nobody reads them. During a move, each has
/// its readers on one broker and is needed on both.
class Leases {
 public:
  Leases(Client& there, Client& here) : there_(there), here_(here) {}

  /// Declares a queue with `x-expires` again here, for as long as it exists there.
  void renew_here(const Survey& there, const Queues& here);
  /// Declares a queue again there if it has deleted itself between two workers, as the second one
  /// would have done. Without it, the publishers there would reach nobody. Returns those queues.
  std::set<QueuePlace> restore_there(const Survey& there, const Queues& here,
                                     const Readers& readers);

 private:
  Client &there_, &here_;
  std::map<QueuePlace, MoveClock::time_point> renewed_at_;
  std::map<QueuePlace, MoveClock::time_point> seen_at_;  // of such queues of the old broker
};

}  // namespace ctl
