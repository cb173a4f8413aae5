#pragma once

#include <cstdint>
#include <optional>
#include <unordered_map>

#include "queue/consumers/consumers.h"
#include "queue/core/queue_context.h"
#include "queue/flow/terms.h"
#include "tarrymq/runtime/sparse_map.h"

namespace tarry {

inline constexpr uint64_t kIsolationMs = 5000;

/// What the losses in a row of one message say about it (flow-spec 26). It fits into one word, and
/// messages that were lost together have the same.
struct LossRecord {
  static constexpr uint64_t kCrashPoints = 8, kSuspectPoints = 3, kPrimePoints = 19;
  static constexpr uint64_t kQuickStopsMax = 3, kOutlastedMax = 2;

  uint64_t points : 5 = 0;
  uint64_t doublings : 5 = 0;      // of its trial
  uint64_t quick_stops : 2 = 0;    // in a row, while it was alone in its round
  uint64_t outlasted : 2 = 0;      // how often it was lost during the trial after its own
  uint64_t is_implicated : 1 = 0;  // The blame of another message does not clear it.
  uint64_t verdicts : 16 = 0;   // how often the queue had blamed a message when this one went out
  uint64_t consumers : 33 = 0;  // that had subscribed by the latest loss that added points

  bool is_suspect() const { return points >= kSuspectPoints; }
  bool is_prime() const { return points == kPrimePoints; }
  /// Returns true if it keeps another message on its connection from being blamed.
  bool is_rival() const { return is_prime() && outlasted < kOutlastedMax; }
  uint64_t trial_ms() const { return kIsolationMs << doublings; }
  /// It was lost after at most this time, so its trial has to be twice as long.
  void note_time(uint64_t ms) {
    while (trial_ms() < 2 * ms && doublings < 31) ++doublings;
  }
};

/// Finds the message that ends its workers among those that were lost with it (flow-spec 26 to 29).
/// Suspects go out in *rounds*, during which their connection gets nothing else from the queue.
/// One that has been lost often is a *prime suspect*. During its *trial*, which lasts as long as it
/// needs to end a worker, its connection gets no other suspect.
class Suspects {
 public:
  enum class Access : uint8_t {
    none,      // Its round is full, or it has to settle its deliveries for one.
    others,    // It may get anything but a suspect.
    suspects,  // Its round has room.
    all,
  };

  enum class Blame : uint8_t {
    none,
    possible,  // It stands for a connection that has lost all that it held.
    likely,    // It was alone in its round, which a breaker notes, but the loss is still free.
    certain,
  };

  Suspects(const QueueContext& queue, const Consumers& consumers)
      : queue_(queue), consumers_(consumers) {}

  /// Forgets everything, and counts what the consumers hold if suspects are to be isolated.
  void reset(bool isolate);
  uint64_t count() const { return all_.size(); }
  bool contains(uint64_t message) const { return !all_.empty() && all_.find(message); }
  const SparseMap& all() const { return all_; }
  uint64_t last_failed() const { return last_failed_; }
  /// The others go first, so that an outage does not use up the attempts of this one.
  void note_failure(uint64_t message) { last_failed_ = message; }

  /// `suspect_waits` says that only the lack of an idle connection holds a suspect back.
  Access access_of(ConnectionId connection, bool suspect_waits);
  /// Call this before each pass of deliveries.
  void begin_pass();
  /// Returns when a connection that access_of() has restricted is free again, or UINT64_MAX.
  uint64_t wake_ms() const { return wake_ms_; }
  /// A get has the consumer 0.
  void note_handed_out(uint64_t message, ConnectionId connection, ConsumerId consumer);
  Blame note_settled(uint64_t message, ConsumerId consumer, const Ending& ending);
  /// While this is false, no message differs from another, and it is enough to count them.
  bool has_losses() const { return !losses_.empty(); }
  /// Requires that there are no suspects.
  void count_handed_out(const Consumer& to, uint64_t count);
  /// Requires that there are no losses.
  void count_settled(ConsumerId consumer, uint64_t count);
  /// Call this for each record that its log reports as changed.
  void follow(const Lane& lane, const Position& position);
  /// A purge reports no changes.
  void forget_purged(const Lanes& lanes);

 private:
  struct Holder {
    ConnectionId connection;
    uint64_t deliveries = 0;
    uint64_t serial = 0;  // of the consumer
  };
  struct Held {
    uint64_t deliveries = 0;
    uint64_t idle_ms = 0;  // From then on the connection counts as idle, whatever it holds.
    SparseMap round;
    uint32_t room = 0;                         // in that round
    uint64_t suspects_since_ms = 0;            // when it got its first one, or 0
    uint64_t rivals = 0;                       // that it holds or has just lost
    uint64_t on_trial = 0, trial_ends_ms = 0;  // its latest prime suspect
    bool is_alone = false;  // It holds one suspect, and has held nothing else since it got that.
    bool was_hung = false;  // when it got its latest suspect, which it may never have begun
  };

  bool is_idle(const Held& held) const { return queue_.now_ms() >= held.idle_ms; }
  bool isolates(const Held& held) const { return !held.round.empty() && !is_idle(held); }
  void choose_connection_to_drain();
  bool has_trial(const Held& held) const { return queue_.now_ms() < held.trial_ends_ms; }
  LossRecord record_of(uint64_t message) const;
  /// `serial` is that of the consumer that has lost it, or else UINT64_MAX.
  Blame note_loss(uint64_t message, const Held& held, uint64_t serial, bool orderly);
  void forget(uint64_t message);

  const QueueContext& queue_;
  const Consumers& consumers_;
  SparseMap all_;     // by message_id()
  SparseMap losses_;  // LossRecords, also of messages that are no suspects
  std::unordered_map<ConnectionId, Held> by_connection_;
  std::unordered_map<ConsumerId, Holder> by_consumer_;  // A consumer may leave before it settles.
  std::unordered_map<uint64_t, ConnectionId> gets_;     // by message_id()
  std::optional<ConnectionId> draining_;
  uint64_t last_failed_ = UINT64_MAX, wake_ms_ = UINT64_MAX;
  uint32_t next_round_size_ = 1;
  uint16_t verdicts_ = 0;  // It counts the blames, and wraps around.
  bool chosen_ = false;
};

}  // namespace tarry
