#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <vector>

#include "queue/ready/lanes.h"

namespace tarry {

/// Protects the messages that a queue has when its settings change. A shorter TTL leaves them alone
/// (retry-spec 26), and a queue that begins to keep jobs stores them (retry-spec 50).
class Backlog {
 public:
  Backlog(QueueContext& queue, Lanes& lanes) : queue_(queue), lanes_(lanes) {}

  /// Gives the queue its new settings. Returns true if a present message may now expire at another
  /// time.
  bool apply(QueueSettings settings);
  /// Calls `done` when the backlog is stored, or need not be any more.
  void await(std::function<void()> done);

  /// Call these before the logs are opened, for each log, and afterwards.
  void begin_recovery();
  void recover(MessageLog& log);
  void end_recovery();

  void begin_turn() {
    if (std::exchange(owes_ttls_, false)) store_ttls();
    // A publisher may have chosen a transient file for a body just before the settings changed.
    if (queue_.is_storing_backlog() || must_store(queue_.settings())) [[unlikely]]
      store_messages();
  }
  /// Call this when no message is left anywhere in the queue.
  void note_empty() {
    if (!queue_.ttls.earlier.empty()) [[unlikely]]
      forget_earlier_ttls();
  }
  /// Answers those who wait, because the queue has been deleted.
  void end() { stop_storing(); }
  bool idle() const {
    return queue_.ttls.earlier.empty() && !owes_ttls_ && !queue_.is_storing_backlog();
  }

 private:
  bool must_store(const QueueSettings& settings) const {
    return lanes_.may_hold_transient() && settings.stores_every_message;
  }
  void change_ttl(uint64_t ttl_ms);
  void store_ttls();
  void forget_earlier_ttls();
  void store_messages();
  void stop_storing();

  QueueContext& queue_;
  Lanes& lanes_;
  std::vector<std::function<void()>> waiters_;
  Ticket stored_at_ = 0;          // It covers all that the logs have made persistent.
  uint32_t recovered_below_ = 0;  // Recovery has found no segment with this or a higher number.
  bool owes_ttls_ = false;        // A start may not write, so its first turn does.
  bool forgets_ttls_ = false;
};

}  // namespace tarry
