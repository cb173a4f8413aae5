#pragma once

#include <cstdint>
#include <memory>
#include <optional>

#include "queue/core/queue_context.h"
#include "queue/ready/lanes.h"

namespace tarry {

class WaitingMessages;

/// Work on many messages, usually for an operator. A job takes one bounded step at the end of
/// each turn, so that consumers do not notice it. Its queue's RunningJobs owns it.
class QueueJob : public std::enable_shared_from_this<QueueJob> {
 public:
  QueueJob(QueueContext& queue, Lanes& lanes) : queue_(queue), lanes_(lanes) {}
  virtual ~QueueJob() = default;
  QueueJob(const QueueJob&) = delete;
  QueueJob& operator=(const QueueJob&) = delete;

  /// Returns true once the job has ended and answered. It is called in each turn of the queue,
  /// and again() asks for such a turn.
  virtual bool step() = 0;
  /// The queue has ended, and the job must answer now.
  virtual void queue_gone() = 0;
  /// Reports the result of a move that was begun with RunningJobs::begin_move().
  virtual void move_done(uint64_t, DeadLetterResult) {}
  /// The result of a scan of the companion is valid only until the next scan or erase. So jobs
  /// that scan take turns: none of them takes a step while another one holds a scan.
  virtual bool scans() const { return false; }
  virtual bool holds_scan() const { return false; }
  /// True while it drops all waiting messages. Nothing else may move them meanwhile, because one
  /// that is postponed or retimed would look like a later rejection and survive.
  virtual bool empties_companion() const { return false; }

 protected:
  void note_progress() { idle_since_.reset(); }
  void again() {
    note_progress();
    queue_.schedule();
  }
  /// Returns the disk's error once the job has made no progress for two seconds. A job
  /// whose caller waits for an answer asks this whenever it cannot proceed.
  std::optional<PeerError> stalled_by_disk();
  /// Clears durable_. When everything written so far is durable, sets it and asks for a step.
  void wait_for_barrier();
  /// Returns true once the companion shows the messages that were rejected before the first call.
  /// If the disk is full or slow, the job goes on without those.
  bool sees_latest_rejections(const WaitingMessages& waiting);

  QueueContext& queue_;
  Lanes& lanes_;
  bool durable_ = false;

 private:
  std::optional<SteadyTime> idle_since_, asked_at_;
};

}  // namespace tarry
