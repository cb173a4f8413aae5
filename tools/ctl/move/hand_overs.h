#pragma once

#include <set>

#include "ctl/move/survey.h"

namespace ctl {

/// Lets the queues of an old TarryMQ move whole, with their waiting jobs, counts and ids. Such a
/// queue *hands over* all that it has to an outbox there, which a shovel empties into the queue
/// here. Both brokers store that, so it goes on without the command.
class HandOvers {
 public:
  HandOvers(Client& there, Client& here, VhostFilter vhosts)
      : there_(there), here_(here), vhosts_(std::move(vhosts)) {}

  /// Asks the old broker whether it can do this, which one before version 0.27 cannot.
  bool enable();
  /// Reads the state of both brokers, and counts the messages of each outbox as its queue's.
  void look(Survey& survey);
  /// Lets the queues here remember their cancels, for the jobs that have yet to come.
  void expect_jobs();

  bool suits(const Json& queue) const;
  bool is_paused(const QueuePlace& place) const { return is_set(there_moves_, place, "paused"); }
  bool has_ids(const QueuePlace& place) const { return is_set(there_moves_, place, "has_ids"); }
  bool has_cancels_here(const QueuePlace& place) const {
    return is_set(here_moves_, place, "has_cancels");
  }
  bool has_ids_left(const QueuePlace& place) const {
    return is_set(there_moves_, place, "ids_left");
  }
  bool has_begun(const QueuePlace& place) const;
  uint64_t handed_over(const QueuePlace& place) const;

  void begin(const QueuePlace& place);
  /// Ends all of them, waits until the outboxes are empty, and removes the shovels of the move.
  void end(std::chrono::seconds patience);

 private:
  static bool is_set(const Queues& moves, const QueuePlace& place, const char* flag) {
    return at_path(queue_at(moves, place), flag) == true;
  }
  Queues moves_of(Client& broker) const;
  Queues outboxes() const;

  Client &there_, &here_;
  const VhostFilter vhosts_;
  bool is_enabled_ = false;
  Queues there_moves_, here_moves_;
  std::set<QueuePlace> with_outbox_;
};

/// Ends the moves into this broker, and removes their shovels.
void end_moves_here(Client& here, const VhostFilter& vhosts);

}  // namespace ctl
