#pragma once

#include <deque>
#include <functional>
#include <memory>
#include <mutex>

#include "links/run.h"

namespace tarry::links {

/// Keeps the link of a cluster's leader from running ahead of its followers. A leader that is cut
/// off does not know it for seconds, and its successor hands over again what it did meanwhile. So
/// only a prefetch of messages may have passed the gate without a proof that their settlement
/// outlasts a failover.
class LeadGate {
 public:
  explicit LeadGate(Run& run);
  ~LeadGate();

  /// In a cluster, closes the gate until the first proof. Call it before the first message.
  void apply() { applies_ = check_ != nullptr; }
  bool applies() const { return applies_; }
  /// Returns true if a message may go on at once. Otherwise it has to wait().
  bool try_pass() { return !applies_ || (waiting_.empty() && take_room()); }
  void wait(MessagePtr message) { waiting_.push_back(std::move(message)); }
  /// Returns the oldest waiting message if it may go on now.
  MessagePtr next();
  bool has_waiting() const { return !waiting_.empty(); }

  void note_settled() { ++settled_; }
  /// A message that has not passed is about to be settled, which must bring no room.
  void note_bypass() { --settled_; }
  bool needs_proof() const { return applies_ && settled_ > 0; }
  /// Returns the room that the proof which is now being asked for will give back.
  uint64_t begin_proof() { return std::exchange(settled_, 0); }
  void end_proof(uint64_t room) { room_ += room; }
  /// Runs `then` on the links' thread once this node has shown that it still leads.
  void when_leading(std::function<void()> then);
  /// Any thread may run the result. `then` runs on the links' thread, unless the gate is gone.
  Task on_loop(std::function<void()> then);

 private:
  /// Other threads reach the loop through it, for as long as the gate exists.
  struct Door {
    std::mutex mutex;
    EventLoop* loop = nullptr;
  };
  bool take_room();

  LeadCheck* const check_;
  bool applies_ = false;
  const std::shared_ptr<Door> door_ = std::make_shared<Door>();
  std::deque<MessagePtr> waiting_;
  uint64_t room_ = 0;
  uint64_t settled_;  // since the last proof began; at first, the whole prefetch
};

}  // namespace tarry::links
