#pragma once

#include "ctl/move/hand_overs.h"

namespace ctl {

/// What a queue's shovel moves.
enum class Pace : uint8_t {
  on_demand,
  all,
  whole,  ///< It empties the outbox, which also gets the waiting jobs (hand_overs.h).
};

/// Keeps one shovel for each queue that a move asks for.
class Shovels {
 public:
  struct Wish {
    Pace pace = Pace::on_demand;
    /// Only a limited number of queues get a shovel before they need it, in this order.
    enum class Need : uint8_t { now, likely, unlikely, temporary } need = Need::unlikely;
    /// It has nothing to move at present, and gives way if another one finds no room.
    bool can_rest = false;
  };
  struct Status {
    uint64_t moved = 0, pending = 0;
    std::string node;
    std::string error;  // why it moves nothing, or leaves messages
    bool is_down = false;
  };
  using Remark = std::function<void(const std::string&)>;

  Shovels(Client& here, OldAddress old, VhostFilter vhosts, Remark remark);

  void read_status(const HandOvers& hand_overs);
  const std::map<QueuePlace, Status>& status() const { return status_; }
  /// Declares, changes and removes shovels, and leaves those alone that are as they should be.
  void set(const std::map<QueuePlace, Wish>& wishes);
  /// Ends the delay before a shovel's next attempt.
  void hurry(const QueuePlace& place);

 private:
  bool must_take_turns(const std::map<QueuePlace, Wish>& wishes);
  std::map<QueuePlace, Pace> choose(const std::map<QueuePlace, Wish>& wishes);
  Json value_of(const QueuePlace& place, Pace pace) const;
  /// Returns false if the broker has shown a limit that calls for another choice.
  bool declare(const Json& shovels);

  Client& here_;
  const OldAddress old_;
  const VhostFilter vhosts_;
  const Remark remark_;
  std::map<QueuePlace, Status> status_;
  std::map<QueuePlace, uint64_t> moved_before_;  // by the shovel that a queue had before its outbox
  size_t idle_max_ = 1000;
  bool was_refused_ = false;  // A shovel that is needed now has found no memory.
};

/// Removes the shovels of a move.
void remove_links(Client& here, const VhostFilter& vhosts);
/// Returns whether one of them empties an outbox.
bool empties_outbox(Client& here, const VhostFilter& vhosts);

}  // namespace ctl
