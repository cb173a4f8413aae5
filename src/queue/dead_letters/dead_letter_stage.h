#pragma once

#include <algorithm>
#include <cstdint>
#include <memory>
#include <optional>
#include <string_view>
#include <vector>

#include "queue/core/answers.h"
#include "queue/core/fifo.h"
#include "queue/core/work_share.h"
#include "queue/dead_letters/drop_log.h"
#include "queue/dead_letters/held_letters.h"
#include "queue/dead_letters/outgoing_letter.h"
#include "queue/dead_letters/trash_way.h"
#include "queue/ready/lanes.h"
#include "tarrymq/queue/owned_publish.h"

namespace tarry {

/// Moves dead messages to the dead-letter exchange, or drops them if there is none (retry-spec 30
/// to 32). The messages of a delayed exchange leave in the same way. A message goes through these
/// states:
///
///      end() -> dying -> send_letters() -> moving -> move_done() -> settled in the log
///                 ^                                       |
///                 '------- try_held() <------ held <------'
///
/// A message that the broker gives up on and no queue takes goes through them once more, marked as
/// `dropped`, with the queue's trash as its target. A `discarded` one goes there at once.
///
/// The source keeps its record until the targets have stored theirs
/// (docs/internals/crash-safety.md).
class DeadLetterStage {
 public:
  DeadLetterStage(QueueContext& queue, Lanes& lanes, WorkShare& work, Answers& answers)
      : queue_(queue),
        lanes_(lanes),
        work_(work),
        answers_(answers),
        held_(queue, lanes, work),
        drops_(queue),
        to_trash_(queue, lanes) {}

  /// Returns how many messages are dying, moving or held.
  uint64_t count() const {
    return dying_count_ + moving_count_ + held_.count() + to_trash_.backlog();
  }
  /// Leaves out those that go to the trash.
  uint64_t letter_count() const { return count() - std::min(count(), trash_count()); }
  uint64_t trash_count() const { return to_trash_.count(); }
  /// A stage that has ever sent or dropped a message keeps its tokens and the pace of its log.
  bool idle() const {
    return next_token_ == 1 && refusals_stored_ == 0 && count() == 0 && !drops_.used() &&
           to_trash_.idle();
  }
  /// Returns false if too many letters are queued. Expiry and length limits then pause.
  bool has_room() const;
  /// A rejection cannot wait for room, so deliveries stop while this is true.
  bool is_overloaded() { return dying_.size() >= 2 * kMovesMax && stops_deliveries(); }
  /// Returns true if a letter is on its way or will be tried again soon.
  bool has_unfinished_moves() const;
  /// Returns true if deleting the queue now would lose letters that only wait for the disk.
  bool waits_for_disk() const;
  /// Returns true for x-dead-letter-strategy at-least-once, and for a delayed exchange.
  bool holds_refused_letters() const {
    return queue_.settings().dead_letter_at_least_once || queue_.serves_delayed_exchange();
  }

  // -- Entry points

  /// This is the exit of the queue, and rule_of() says where each cause leads. The messages must no
  /// longer be ready, waiting or unacknowledged. `delivery_count` is what their last delivery
  /// carried. Pass an `error`, which may be empty, if a confirm promises the death of one message.
  /// That is then logged at once, so that the confirm does not have to wait for the targets.
  void end(Lane& lane, const Run& run, EndCause cause, uint32_t delivery_count = 0,
           std::optional<std::string_view> error = {});
  /// Ends a ready or waiting message. `counter` is the count that its next delivery would carry.
  void end_undelivered(Lane& lane, const Position& position, EndCause cause, uint32_t counter);
  /// Ends a planned job that has expired and makes no letter, so that it needs attention.
  void drop_before_due(Lane& lane, const Position& position, uint32_t counter);
  /// Ends all ready and waiting messages in the lanes, as `purged` or `erased`. Returns how many of
  /// these `count` go to the trash.
  uint64_t purge(EndCause cause, uint64_t count);
  /// Is end() for a part of a purge that has begun at `removed_ms`.
  void purge_run(Lane& lane, const Run& run, uint64_t removed_ms);
  /// Sends all messages of a queue that is gone to the trash, as far as it has room, and returns
  /// how many. No move may be open. `by_policy` is for an expiry that a policy has set.
  uint64_t rescue_all(bool by_policy);
  /// Reports messages that a deletion cannot keep after all.
  void lose_deleted(uint64_t count);
  /// Returns how many bytes of new messages the trash would keep if the queue sent them now.
  uint64_t room_in_trash(TrashKind kind) const;
  bool sends_refused() const {
    return queue_.has_dead_letter_exchange() && queue_.expires_onward();
  }
  /// Dead-letters a publish that the full queue has refused. Returns true if the letter was
  /// appended to the log. `header` replaces the request's.
  bool kill_refused(const PublishRequest& request, ByteSpan header);
  /// Counts a duplicate, sends it to the trash, and confirms it when it is there. The first copy
  /// may not be on the disk yet, so the confirm then waits for `first_is_stored` too.
  void discard_duplicate(const PublishRequest& request, Answers::When first_is_stored);
  /// Takes over a letter that an operator's action has sent and that the disk has refused.
  void hold_for_disk(const HeldLetters::Letter& letter);
  /// Returns false if the message is no held letter, or is being tried just now.
  bool erase_held(Lane& lane, const Position& position);
  /// Counts and logs a move, of this stage or of a job, that has left out a target.
  void note_dropped_copy() { drops_.dropped_copy(); }
  void note_trash(const TrashReport& report) { drops_.note_trash(report); }
  TrashWay& trash_way() { return to_trash_; }

  // -- Steps

  void try_held();
  void send_letters();
  void move_done(uint64_t token, DeadLetterResult result);
  /// Logs that the messages killed since the last send_letters() are dying. Their letters may be
  /// stored long after a commit is answered, and a crash must not make them ready again.
  void log_new_deaths();
  /// Logs all deaths before a clean stop, so that the next start sends the letters instead of
  /// delivering the messages again.
  void log_all_deaths();
  /// Forgets all letters that are not on their way yet.
  void close();

  // -- Recovery

  void recover_held(uint8_t lane, const RecoveredDying& dying);
  void recover_refused(uint8_t lane, MessageLog& log);
  /// Returns the logged death of a message whose move a crash has interrupted, if there is one.
  std::optional<HeldLetters::Letter> claim_recovered(uint8_t lane, const Position& position);
  /// Repeats an interrupted move for the targets other than `holders`. Returns false if there is
  /// nowhere to send it any more.
  bool resume_move(Lane& lane, const Position& position,
                   const std::optional<HeldLetters::Letter>& logged, std::vector<QueueId> holders);

 private:
  // These limit the letters of one queue that their targets have not confirmed.
  static constexpr size_t kMovesMax = size_t{64} << 10;
  static constexpr uint64_t kMovingBytesMax = uint64_t{16} << 20;

  struct DyingRun {
    uint8_t lane;
    Run run;
    DeathReason reason;
    uint32_t delivery_count;
    std::vector<QueueId> holders = {};  // targets that got the letter before a crash
    bool guessed = false;               // the reason was lost in a crash
    bool logged = false;                // the log knows that the messages are dying
    bool was_held = false;              // as in LoggedLetter
    bool dropped = false;               // as in LoggedLetter
    bool discarded = false;             // as in LoggedLetter
    uint64_t removed_ms = 0;            // as in LoggedLetter
    Ticket ticket = 0;                  // must pass before the letters are sent; 0 if none
  };
  /// What Answers::confirm() needs of a duplicate.
  struct Duplicate {
    Requester from;
    uint64_t publish_number;
    decltype(PublishRequest::channel) channel;
    decltype(PublishRequest::channel_serial) channel_serial;
    Answers::When when;
    bool may_be_refused;
  };
  struct Move {
    HeldLetters::Letter letter;
    uint64_t bytes = 0;
    bool logged = false;
    bool has_source = true;  // false for a refused publish or a duplicate, which is in no log
    std::shared_ptr<const OwnedPublish> refused{};  // a copy of the first, for the trash
    std::shared_ptr<const Duplicate> duplicate{};
  };

  static DyingRun dying_run_of(const HeldLetters::Letter& letter, bool logged);
  bool stops_deliveries();
  void add_dying(DyingRun dying);
  void push_dying(DyingRun dying);
  void end_without_exchange(DyingRun dying, TrashKind kind, const char* why,
                            std::optional<std::string_view> error);
  bool is_harmed_by_policy(uint8_t lane, const Position& position, DeathReason reason) const;
  bool may_take_backlog();
  void take_from_backlog();
  void drop(DyingRun dying, const char* why);
  void drop(const Move& move, const char* why);
  void send_refused(const PublishRequest& request, Move move);
  bool start_move();
  void guess_death(DyingRun& dying, const Fetched& fetched) const;
  void send_record(Lane& lane, Move move, const Fetched& fetched, std::string_view attempts,
                   std::vector<QueueId> holders);
  void send(OutgoingLetter& out, Move move);
  void end_move(const Move& move);
  void miss_trash(const LoggedLetter& letter);
  void end_duplicate(const Duplicate& duplicate, DeadLetterResult result);
  void end_try(const Move& move, bool got_through);
  bool must_hold(const Move& move, DeadLetterResult result) const;
  void hold(const Move& move, const char* why, bool for_disk);
  void log_death(DyingRun& dying, std::string_view error = {});
  void store_reason(DyingRun& dying);
  void begin_storing_reasons(const Move& move);
  bool store_refused(const PublishRequest& request, ByteSpan header);

  QueueContext& queue_;
  Lanes& lanes_;
  WorkShare& work_;
  Answers& answers_;

  Fifo<DyingRun> dying_;
  uint64_t dying_count_ = 0;   // messages in dying_
  size_t old_dying_runs_ = 0;  // log_new_deaths() skips this many at the front of dying_
  Fifo<std::optional<Move>> moves_;  // by token, from the oldest open one to the latest
  uint64_t moving_count_ = 0;        // the open ones
  uint64_t moving_bytes_ = 0;
  uint64_t next_token_ = 1;
  uint32_t refusals_stored_ = 0;
  bool stores_reasons_ = false;  // see begin_storing_reasons()
  bool expired_by_policy_ = false;  // see rescue_all()
  HeldLetters held_;
  DropLog drops_;
  TrashWay to_trash_;
};

}  // namespace tarry
