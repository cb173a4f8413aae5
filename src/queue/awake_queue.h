#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <vector>

#include "queue/consumers/auto_deletion.h"
#include "queue/consumers/deliveries.h"
#include "queue/consumers/gets.h"
#include "queue/figure_publisher.h"
#include "queue/ids/job_ids.h"
#include "queue/intake.h"
#include "queue/moving/hand_over.h"
#include "queue/queue_parts.h"
#include "queue/ready/backlog.h"
#include "queue/stream/queue_need.h"
#include "tarrymq/queue/erasure.h"
#include "tarrymq/runtime/shared_value.h"

namespace tarry {

/// All that a queue keeps while it sleeps, besides its figures.
struct SleepingQueue {
  SleepingLanes lanes;
  SharedValue<QueueSettings> settings;  // without their revision
  FigurePublisher::Marks figure_marks;
  SteadyTime last_use;
  uint32_t revision = 0;
  bool waits_for_definition = false;
};

/// Counts a queue's messages by the places of README.md.
struct HeldCounts {
  uint64_t ready, waiting, unacked, dying, letters, moving;  // `letters` are some of `dying`.

  /// This is what clients are told, and what a purge removes.
  uint64_t messages() const { return ready + waiting; }
  uint64_t with_deliveries() const { return messages() + unacked; }
  uint64_t all() const { return with_deliveries() + dying + moving; }
};

/// The simulations set this, to check each queue at the end of each turn.
inline void (*audit_queue)(const QueueParts&) = nullptr;

/// A queue that has something to do. It owns the parts that README.md describes, passes each
/// command to the part that handles it, and keeps the order of a turn. A command only changes
/// state. Whatever follows from it, such as replies, deliveries, dead letters and confirms, happens
/// in run_turn().
///
/// Only the queue's shard may use it, except for the constructor, attach() and owe_definition().
class AwakeQueue {
 public:
  AwakeQueue(QueueShard& home, TurnHook& turn, QueueId id, std::shared_ptr<QueueProfile> profile,
             SleepingQueue sleeping);

  // -- For QueueActor and QueueShard

  void attach(const std::shared_ptr<QueueHandle>& handle, std::weak_ptr<TurnHook> owner,
              std::weak_ptr<ShardActor> actor) {
    queue_.attach(handle, std::move(owner), std::move(actor));
  }
  /// The queue is new, so its definition is not stored yet.
  void owe_definition() {
    if (queue_.identity.durable) answers_.wait_for_definition();
  }
  void recover(std::vector<std::pair<Origin, QueueId>>& origins);
  /// Starts x-expires and asks for the first turn.
  void start();
  /// Gives the store everything that is still in memory, for a clean stop. Returns false if
  /// something still waits for the disk, so that it has to be called again.
  bool hand_over_all();
  /// Releases logs, indexes and timers without answering, because the shard is closing.
  void close();
  /// Call this before the queue is destroyed, unless its shard has closed.
  void let_go();

  void run_turn();
  void schedule() { queue_.schedule(); }
  bool scheduled() const { return queue_.scheduled(); }
  void schedule_in(uint64_t ms);
  /// Returns true if a SleepingQueue can hold all that the parts know.
  bool idle() const { return consumers_.idle() && other_parts_idle(); }
  /// Requires idle(), and leaves an object that can only be destroyed.
  SleepingQueue fall_asleep(std::function<void()> ask_for_turn);

  // -- Commands. queue_handle.h documents them.

  void publish(const PublishRequest& request) { intake_.publish(request); }
  void settle(Outcome outcome, std::span<const SettleRun> runs) {
    settlement_.settle(outcome, runs);
  }
  void settle_by_word(OwnWord word) {
    if (word.overdue && ids_) ids_->holders().note_overdue(word);
    settlement_.settle(std::move(word));
  }
  void read_header(const SettleRun& one, Requester from, uint64_t token) {
    gets_.add({.from = from, .token = token, .held = one});
    queue_.schedule();
  }
  void settle_late(const LateAnswer& answer);
  void cancel_job(const CancelRequest& request);
  void announce_acks(const CommitAcks& acks);
  void consume(ConsumeRequest request, uint64_t token);
  void cancel(ConsumerId consumer, Requester from, uint64_t token, bool last_deliveries);
  void get(bool no_ack, Requester from, uint64_t token, bool peek, std::string host);
  void stat(bool is_use, Requester from, uint64_t token);
  void purge(Requester from, uint64_t token, const std::function<void(Purged)>& report, bool erase,
             uint64_t messages_max);
  void sync(Requester from, uint64_t token);
  void remove(bool if_unused, bool if_empty, Requester from, uint64_t token, bool erase,
              uint64_t messages_max);
  void set_overdue(ConsumerId id, OverdueTags tags) {
    consumers_.set_overdue(id, tags);
    queue_.schedule();
  }
  void set_paused(ConsumerId id, bool paused) { deliveries_.set_paused(id, paused); }
  void set_channel_limited(ConsumerId id, bool on) { deliveries_.set_channel_limited(id, on); }
  void grant(ConsumerId id, uint32_t credits) { deliveries_.grant(id, credits); }
  void arrived(ConsumerId id, uint64_t bytes) { deliveries_.note_arrived(id, bytes); }
  void apply(QueueSettings settings);
  void await_settings(std::function<void()> done) { backlog_.await(std::move(done)); }
  std::vector<ConsumerInfo> consumer_infos() const { return consumers_.infos(); }
  QueueLook look();
  void await_room(Consumers::RoomWaiter done) {
    consumers_.await_room(std::move(done));
    queue_.schedule();
  }
  void await_need(NeedWaiter waiter);
  void note_feed_backlog(uint64_t count, uint64_t since_ms) {
    figures_.ages.note_feed_backlog(queue_, count, since_ms);
  }
  void list_waiting(WaitingQuery query, std::function<void(WaitingPage)> done);
  void act_on_waiting(WaitingOrder order, std::function<void(WaitingOutcome)> done);
  void park_given(std::span<const GivenMessage> messages, std::function<void(WaitingOutcome)> done);
  void count_causes(std::function<void(CauseCensus)> done);
  void search(SearchQuery query, std::function<void(SearchResult)> done);
  void erase(EraseOrder order, std::function<void(EraseOutcome)> done);
  void list_groups(GroupQuery query, std::function<void(GroupAnswer)> done);
  void purge_group(std::string key, std::function<void(GroupAnswer)> done, uint64_t messages_max);
  void close_breakers();
  void await_trash(std::function<void(bool)> done) {
    dead_letters_.trash_way().await(std::move(done));
  }
  void note_trash(const TrashReport& report) { dead_letters_.note_trash(report); }
  void redrive(RedriveOrder order, std::shared_ptr<RedriveProgress> progress, RedriveEvents events);
  void go_redrive(uint64_t id);
  void cancel_redrive(uint64_t id);
  void close_move(const Origin& origin) { lanes_.close_move(origin); }
  bool finish_move(const Origin& origin, std::vector<QueueId> holders);
  void dead_letter_done(uint64_t token, DeadLetterResult result);

 private:
  /// These commands are answered after a turn's deliveries and limits, so that they see the result.
  struct LateCommand {
    enum class Kind : uint8_t { stat, cancel, remove } kind{};
    Requester from;
    uint64_t token = 0;
    ConsumerId consumer{};                     // of a cancel
    bool if_unused = false, if_empty = false, erase = false;  // of a remove
    uint64_t messages_max = UINT64_MAX;                       // of a remove
  };

  QueueParts parts() {
    return {queue_, lanes_,   work_,    dead_letters_, expiry_,
            jobs_,  waiting_, retries_, consumers_,    settlement_};
  }
  HeldCounts held() const {
    return {lanes_.ready(),        retries_.waiting_count(),     settlement_.unacked(),
            dead_letters_.count(), dead_letters_.letter_count(), jobs_.move_count()};
  }

  QueueShard& home() { return queue_.home; }
  bool other_parts_idle() const;
  void make_flow();
  void configure_ids();
  Withdrawals& made_withdrawals();
  std::shared_ptr<HandOver> made_hand_over();

  // The turn (queue_turn.cc)
  void deliver_and_trim();
  void end_turn_of_withdrawals();
  void report_need();
  void run_late_commands();
  // The end of the queue (queue_end.cc)
  void run_remove(const LateCommand& command);
  void end_if_unused();
  bool has_unfinished_moves();
  bool fills_trash_at_end() const;
  bool auto_deletion_waits() {
    return auto_deletion_.due() && (has_unfinished_moves() || fills_trash_at_end());
  }
  void erase_at_end();
  void begin_ending();
  void continue_ending();
  void end();
  void leave();
  void close_parts();
  void release_lanes();
  void refuse_commands();

  // Each part may use only those above it.
  QueueContext queue_;
  Lanes lanes_{queue_};
  Backlog backlog_{queue_, lanes_};
  WorkShare work_{queue_};
  Answers answers_{queue_};
  Consumers consumers_{queue_.identity.single_active_consumer,
                       queue_.identity.type == QueueType::quorum};
  DeadLetterStage dead_letters_{queue_, lanes_, work_, answers_};
  Expiry expiry_{queue_, lanes_, work_, dead_letters_};
  RunningJobs jobs_{queue_, lanes_, answers_, dead_letters_};
  WaitingMessages waiting_{queue_, lanes_, work_, dead_letters_, expiry_, jobs_};
  Retries retries_{queue_, lanes_, answers_, dead_letters_, expiry_, waiting_};
  Settlement settlement_{queue_, lanes_, answers_, expiry_, retries_, consumers_};
  AutoDeletion auto_deletion_{queue_, dead_letters_, consumers_};
  Deliveries deliveries_{queue_,   lanes_,     answers_,    dead_letters_, expiry_,
                         waiting_, consumers_, settlement_, auto_deletion_};
  Gets gets_{queue_, lanes_, answers_, expiry_, waiting_, retries_, settlement_};
  Intake intake_{queue_,  lanes_,   work_,      answers_,   dead_letters_,
                 expiry_, waiting_, consumers_, deliveries_};
  FigurePublisher figures_;
  std::unique_ptr<Flow> flow_;  // It uses only the parts down to consumers_.
  std::unique_ptr<Withdrawals> withdrawals_;  // It exists at least while ids_ does.
  std::unique_ptr<JobIds> ids_;
  std::weak_ptr<HandOver> hand_over_;  // It is one of the jobs.

  Fifo<LateCommand> late_commands_;
  LazyTimer turn_timer_;
  std::unique_ptr<NeedWaiter> need_waiter_;
  std::vector<PendingReply> replies_after_removal_;
  bool expires_by_policy_ = false;  // That is why it is ending.
};

}  // namespace tarry
