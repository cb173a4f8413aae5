#pragma once

#include <deque>
#include <functional>
#include <memory>

#include "links/readers.h"
#include "links/run.h"

namespace tarry::links {

/// Lets a shovel with `dest-on-demand` stand in for the readers of its target queue. The shovel is
/// a consumer of the source for as long as they are present, and its messages wait at this gate,
/// where they cannot expire, until the readers ask for them. Without that key the gate is open.
class DemandGate {
 public:
  /// `opened` is called when a waiting message may be able to go on.
  DemandGate(Run& run, std::function<void()> opened) : run_(run), opened_(std::move(opened)) {}

  bool applies() const { return run_.target_readers && run_.target_readers->set_the_pace; }
  /// Returns the prefetch with which the shovel should consume, or 0 if it should not.
  uint16_t window() const;
  /// Returns true if a message may go on at once. Otherwise it has to wait().
  bool try_pass() { return waiting_.empty() && take_allowance(); }
  void wait(MessagePtr message) { waiting_.push_back({std::move(message), now_ms_}); }
  /// Returns the oldest waiting message if it may go on now.
  MessagePtr next();
  size_t waiting() const { return waiting_.size(); }

  /// `passed` messages have gone on, and are not yet known to be in the queue.
  void tick(int64_t now_ms, size_t passed);
  void ask_for_room(size_t passed);

 private:
  struct Waiting {
    MessagePtr message;
    int64_t since_ms = 0;
  };
  bool take_allowance();

  Run& run_;
  const std::function<void()> opened_;
  std::deque<Waiting> waiting_;
  int64_t now_ms_ = 0;
  uint64_t allowance_ = 0;     // how many more may go on
  uint64_t stock_ = 1;         // how many messages pollers should find in the queue
  uint64_t room_ = 1;          // the most that the consumers have had
  uint64_t acked_before_ = 0;  // in the last tick
  std::shared_ptr<const std::function<void(uint32_t)>> room_waiter_;  // null unless it has asked
  const std::shared_ptr<int> alive_ = std::make_shared<int>();  // for an answer that comes late
};

}  // namespace tarry::links
