#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "queue/core/lazy_timer.h"
#include "queue/ready/end_cause.h"
#include "tarrymq/queue/dead_letter_sink.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/queue/queue_shard.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/message_log.h"

namespace tarry {

class Expiry;
class Flow;
class JobIds;
class ShardActor;
class SparseMap;
class Withdrawals;

/// A queue that waits for the disk looks at it this often.
inline constexpr int64_t kDiskCheckMs = 1000;
/// A source may never close a move that a disk error has interrupted, so waits for sources end
/// after this time.
inline constexpr uint64_t kSourcePatienceMs = 10'000;

/// Returns "queue 'q' in vhost '/'".
std::string queue_label(const QueueIdentity& identity);

/// Sees each letter that a queue sends.
class LetterWatcher {
 public:
  virtual ~LetterWatcher() = default;
  virtual void note_letter(const DeadLetter& letter) = 0;
};

/// Holds what all parts of one queue share: its identity, settings, counters and time. A part never
/// calls the actor. It asks for a turn through schedule(), and the actor then calls the parts in
/// order. Only the queue's shard may use it, except for the constructor and attach().
class QueueContext {
 public:
  /// `turn` is called at the end of each turn that a part has asked for.
  QueueContext(QueueShard& home, TurnHook& turn, QueueId id, std::shared_ptr<QueueProfile> profile,
               QueueSettings settings);
  /// `owner` owns the turn hook. `actor` is needed only to reach connections on other shards.
  void attach(const std::shared_ptr<QueueHandle>& handle, std::weak_ptr<TurnHook> owner,
              std::weak_ptr<ShardActor> actor);

  QueueShard& home;
  Shard& shard;
  StoreShard& store;
  const QueueId id;
  const QueueIdentity& identity;
  Flow* flow = nullptr;  // It exists while the settings have a `flow`.
  JobIds* ids = nullptr;
  LetterWatcher* letter_watcher = nullptr;
  const Withdrawals* withdrawals = nullptr;  // Without it, no message is withdrawn.
  Expiry* expiry = nullptr;
  /// The audit of the tests compares these with the logs, and resets them.
  struct {
    uint32_t stored = 0;
    std::array<uint32_t, kEndCauses> ended{};
  } balance;
  QueueCounters counts;
  TtlHistory ttls;  // Only Backlog changes it.
  const std::shared_ptr<QueueProfile>& profile() const { return profile_; }
  QueueFigures& figures() const { return profile_->figures; }

  std::string label(std::string_view rest = {}) const { return queue_label(identity).append(rest); }
  PeerError gone_error() const { return PeerError::not_found("no " + label()); }
  /// Refuses a purge or a deletion that would take more than its caller has confirmed.
  PeerError grown_error() const {
    return PeerError::soft(412, label(" has more messages than were confirmed"));
  }
  /// Do not use the handle once the queue is gone, because its holders may have released it.
  QueueHandle& handle() const { return *handle_; }
  /// Returns null if nobody holds the handle any more.
  std::shared_ptr<QueueHandle> shared_handle() const { return weak_handle_.lock(); }
  std::shared_ptr<ShardActor> shared_actor() const { return actor_.lock(); }
  const std::weak_ptr<TurnHook>& owner() const { return owner_; }
  DeadLetterSink* letter_sink() const;
  TrashKeeper* trashes() const { return letter_sink() ? letter_sink()->trashes() : nullptr; }

  // -- Settings

  const QueueSettings& settings() const { return settings_; }
  void set_settings(QueueSettings settings);
  /// Returns true if deliveries carry the delivery counter (retry-spec 14).
  bool counts_deliveries() const { return counts_deliveries_; }
  /// Says whether some returns are no failures here (retry-spec 55).
  bool tells_failures() const { return tells_failures_; }
  /// Returns the TTL of the messages that arrive now, or UINT64_MAX. No message has a shorter one.
  uint64_t ttl_ms() const { return ttls.ttl_ms; }
  /// Returns true if TTLs count from a message's due time (job-spec 8).
  bool ttl_starts_when_due() const { return ttl_starts_when_due_; }
  /// Returns when a message expires, or UINT64_MAX.
  uint64_t expires_ms(const RecordView& record, uint32_t segment) const {
    return delayed_to_due_time(record.expires_ms(ttls.ttl_ms_in(segment)), record);
  }
  uint64_t expires_ms(const Fetched& fetched) const {
    return expires_ms(fetched.record, fetched.position.segment);
  }
  /// Does the same without the queue's TTL.
  uint64_t own_expires_ms(const RecordView& record) const {
    return delayed_to_due_time(record.expires_ms(UINT64_MAX), record);
  }
  /// Returns the time from which the message's TTL counts. It is in retries/due_time.cc.
  uint64_t ttl_start_ms(const RecordView& record) const;
  /// The queue does not say that it keeps jobs while some of them are not stored yet.
  void set_storing_backlog(bool storing);
  bool is_storing_backlog() const { return storing_backlog_; }
  /// Returns true for the queue in which an x-delayed-message exchange keeps its messages.
  bool serves_delayed_exchange() const { return identity.type == QueueType::holding; }
  bool is_trash() const { return identity.type == QueueType::trash; }
  bool has_groups() const { return settings_.flow && settings_.flow->group_by; }
  bool takes_turns() const { return has_groups() && settings_.flow->takes_turns; }
  bool has_ids() const { return settings_.jobs && settings_.jobs->job_id_by; }
  uint32_t window_ms() const { return has_ids() ? settings_.jobs->job_window_ms : 0; }
  bool stores_every_message() const { return stores_every_message_; }
  /// Returns true if a TTL or a length limit makes a letter even of a message that has not failed.
  bool expires_onward() const {
    return settings_.dead_letter_exchange && !settings_.dead_letters_only_failures;
  }
  bool has_dead_letter_exchange() const {
    return settings_.dead_letter_exchange && letter_sink() != nullptr;
  }

  // -- Time

  /// Reads the shard's clock. Call it wherever control enters the queue and the time is needed.
  [[gnu::always_inline]] void refresh_time() {
    if (const WallTime now = shard.now(); now != time_) set_time(now);
  }
  WallTime time() const { return time_; }
  /// Deadlines are compared with now_ms() and computed from now_ceil_ms(), so nothing is early.
  uint64_t now_ms() const { return now_floor_ms_; }
  uint64_t now_ceil_ms() const { return now_ceil_ms_; }

  // -- Turns

  void schedule() {
    if (!std::exchange(scheduled_, true)) shard.at_turn_end(TurnStage::queues, turn_);
  }
  bool scheduled() const { return scheduled_; }
  void begin_turn() { scheduled_ = false; }
  /// Sets a timer for a broker time.
  void set_timer(Timer& timer, uint64_t due_ms);
  /// Asks for a turn at a broker time.
  void schedule_at(LazyTimer& timer, uint64_t due_ms);
  /// Asks for a turn when everything that the shard has written so far is durable.
  void schedule_after_barrier();
  bool waits_for_barrier() const { return waits_for_barrier_; }
  /// Wraps a callback, so that it does nothing once the queue has been destroyed. It must be called
  /// only once, and the queue stays awake until then.
  template <class Callback>
  auto while_alive(Callback callback) {
    ++callbacks_due_;
    return [this, owner = owner_, callback = std::move(callback)] {
      const auto alive = owner.lock();
      if (!alive) return;
      --callbacks_due_;
      callback();
    };
  }
  bool idle() const {
    return !gone_ && !ending() && callbacks_due_ == 0 && !disk_timer_.scheduled() &&
           !disk_check_due_;
  }

  // -- The disk

  MessageLog::Options log_options(uint8_t lane) const;
  /// Returns true if the queue is durable and the store accepts no writes at present.
  bool disk_refuses() const;
  /// Makes sure that a turn with a disk check follows within kDiskCheckMs.
  void watch_disk();
  bool take_disk_check() { return std::exchange(disk_check_due_, false); }

  // -- The end of the queue

  /// Returns true once the queue has been deleted. It may still have to finish its moves.
  bool ending() const { return ending_since_ms_ != 0; }
  void begin_ending() { ending_since_ms_ = now_floor_ms_; }
  /// Returns false once an ending queue has waited long enough for the sources of its messages.
  bool waits_for_sources() const {
    return !ending() || now_floor_ms_ < ending_since_ms_ + kSourcePatienceMs;
  }
  bool gone() const { return gone_; }
  void mark_gone();
  /// A queue that is gone for its clients keeps its logs while it moves its messages to the trash.
  bool emptying() const { return emptying_; }
  void set_emptying(bool emptying) { emptying_ = emptying; }
  bool has_ended() const { return gone_ && !emptying_; }

 private:
  void set_time(WallTime now);
  uint64_t delayed_to_due_time(uint64_t expires_ms, const RecordView& record) const {
    if (!ttl_starts_when_due_ || expires_ms == UINT64_MAX) return expires_ms;
    const uint64_t later_ms = ttl_start_ms(record) - record.published_ms;
    return expires_ms + std::min(later_ms, UINT64_MAX - expires_ms);
  }

  const std::shared_ptr<QueueProfile> profile_;
  TurnHook& turn_;
  std::weak_ptr<TurnHook> owner_;
  std::weak_ptr<ShardActor> actor_;
  QueueHandle* handle_ = nullptr;
  std::weak_ptr<QueueHandle> weak_handle_;

  QueueSettings settings_;
  WallTime time_{-1};
  uint64_t now_floor_ms_ = 0, now_ceil_ms_ = 0;
  uint64_t ending_since_ms_ = 0;
  LazyTimer disk_timer_;
  size_t callbacks_due_ = 0;
  bool counts_deliveries_ = false, tells_failures_ = false, stores_every_message_ = false;
  bool ttl_starts_when_due_ = false, storing_backlog_ = false;
  bool scheduled_ = false;
  bool waits_for_barrier_ = false;
  bool disk_check_due_ = false;
  bool gone_ = false, emptying_ = false;
};

}  // namespace tarry
