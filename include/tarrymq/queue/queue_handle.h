#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "tarrymq/queue/delivery_sink.h"
#include "tarrymq/queue/queue_figures.h"
#include "tarrymq/queue/queue_look.h"
#include "tarrymq/queue/queue_requests.h"
#include "tarrymq/queue/queue_settings.h"
#include "tarrymq/runtime/ids.h"

namespace tarry {

class Shard;
enum class DeadLetterResult : uint8_t;
struct CauseCensus;
struct EraseOrder;
struct EraseOutcome;
struct GivenMessage;
struct RedriveEvents;
struct RedriveOrder;
struct RedriveProgress;
struct SearchQuery;
struct SearchResult;
struct StreamPage;
struct StreamQuery;
struct TrashReport;
struct WaitingOrder;
struct WaitingOutcome;
struct WaitingPage;
struct WaitingQuery;

/// What any thread may read about a queue. The handle and the queue's implementation share it.
struct QueueProfile {
  QueueIdentity identity;  // It does not change once the handle exists.
  QueueFigures figures{};
};

/// How many messages a purge has taken, and how many of them the trash is going to keep.
struct Purged {
  uint64_t messages = 0, kept = 0;
  uint64_t removed_ms = 0;  // for undo_command()
};

/// The interface through which sessions and the broker use a queue of any type. QueueShard picks
/// the implementation. Handles are held by shared_ptr, and the queue's state ends with the last
/// holder.
///
/// A queue lives on one shard. A command from that shard runs at once, and commands from another
/// shard arrive in the order in which it gave them. The answer to a command with a token goes to
/// the requester's DeliverySink. A queue that is gone still answers: it refuses publishes and
/// replies to the other commands with 404. The commands that are not pure are those which only some
/// types have. The others find nothing or refuse them at once, on the caller's thread.
class QueueHandle {
 public:
  virtual ~QueueHandle() = default;
  QueueHandle(const QueueHandle&) = delete;
  QueueHandle& operator=(const QueueHandle&) = delete;

  // -- State that any thread may read. It is not virtual, because sessions read it per message.
  const QueueId id;
  const QueueIdentity& identity;
  Shard& shard() const { return shard_; }
  const QueueFigures& figures() const { return profile_->figures; }
  bool gone() const { return figures().gone.load(std::memory_order_acquire); }

  // -- Commands that the thread of any shard may give.
  virtual void publish(const PublishRequest& request) = 0;
  virtual void settle(Outcome outcome, std::span<const SettleRun> runs) = 0;
  virtual void settle_by_word(OwnWord word) = 0;
  /// Answers with a message that the requester holds, without its body, or with none if it cannot
  /// be read. Nothing changes. A stream does not answer.
  virtual void read_header(const SettleRun& /*one*/, Requester /*from*/, uint64_t /*token*/) {}
  virtual void settle_late(LateAnswer /*answer*/) {}
  /// Only a queue whose figures have shown `has_job_ids` answers this.
  virtual void cancel_job(CancelRequest /*request*/) {}
  virtual void announce_acks(CommitAcks /*acks*/) {}

  virtual void consume(ConsumeRequest request, uint64_t token) = 0;
  /// With `last_deliveries`, the consumer still gets the ready messages that it has room for before
  /// the answer.
  virtual void cancel(ConsumerId consumer, Requester from, uint64_t token,
                      bool last_deliveries = false) = 0;
  /// Pauses a consumer while its connection cannot take more.
  virtual void set_paused(ConsumerId consumer, bool paused) = 0;
  virtual void set_channel_limited(ConsumerId consumer, bool limited) = 0;
  virtual void set_overdue(ConsumerId /*consumer*/, OverdueTags /*tags*/) {}
  /// Allows `credits` more deliveries to a channel-limited consumer.
  virtual void grant(ConsumerId consumer, uint32_t credits) = 0;

  /// Takes one message. Consumers that have room are served first.
  virtual void get(bool no_ack, Requester from, uint64_t token, std::string_view host = {}) = 0;
  /// Works like get(), but does not count as a delivery. The caller must settle the message with
  /// Outcome::put_back.
  virtual void peek(Requester from, uint64_t token) = 0;
  /// Answers with the numbers of ready messages and consumers. `is_use` restarts x-expires.
  virtual void stat(bool is_use, Requester from, uint64_t token) = 0;
  /// Answers when the purge is durable. `purged` is called at once, on the queue's shard. With
  /// `erase`, nothing goes to the trash. It answers 412 if it would take more than `messages_max`.
  virtual void purge(Requester from, uint64_t token, std::function<void(Purged)> purged,
                     bool erase = false, uint64_t messages_max = UINT64_MAX) = 0;
  /// Answers when all earlier commands from the caller's shard are durable.
  virtual void sync(Requester from, uint64_t token) = 0;
  /// Deletes the queue, or answers 406 if `if_unused` or `if_empty` forbids that. Deleting cancels
  /// the consumers, discards the messages and calls DeadLetterSink::queue_removed. The answer has
  /// the number of ready and delayed messages. It comes before the removal of the definition is
  /// durable, so the broker has to wait for that itself. A queue that keeps jobs first moves its
  /// messages to the trash, unless `erase` is set. It answers 412 if the queue has more than
  /// `messages_max` in all states together.
  virtual void remove(bool if_unused, bool if_empty, Requester from, uint64_t token,
                      bool erase = false, uint64_t messages_max = UINT64_MAX) = 0;

  /// Reports that the source of a move into this queue has durably dropped its copy.
  virtual void close_move(const Origin& origin) = 0;

  // -- Commands that any thread may give. `done` runs once, on the queue's shard.
  /// Replaces the settings after a policy or a retry override has changed.
  virtual void apply(QueueSettings settings) = 0;
  /// Waits until the queue has taken the settings that this thread has sent, and has stored the
  /// backlog if they ask for that. A queue that owes nothing may call `done` on any thread.
  virtual void await_settings(const std::function<void()>& done) { done(); }
  virtual void consumers(std::function<void(std::vector<ConsumerInfo>)> done) = 0;
  virtual void look(std::function<void(QueueLook)> done) = 0;
  /// Waits until the consumers have room that the queue cannot fill, and tells `done` for how many
  /// messages. It tells 0 if there is no consumer. Those with a negative priority have no room.
  virtual void await_room(std::weak_ptr<const std::function<void(uint32_t)>> /*done*/) {}
  /// Waits until a fed queue wants at least `bytes` more, is empty or has ended. It replaces an
  /// earlier `done`.
  virtual void await_need(uint64_t /*bytes*/, std::function<void(QueueNeed)> /*done*/) {}

  // waiting.h describes the arguments of these three.
  virtual void list_waiting(WaitingQuery query, std::function<void(WaitingPage)> done);
  virtual void act_on_waiting(WaitingOrder order, std::function<void(WaitingOutcome)> done);
  /// Answers when the messages are durable. If the outcome has an error, none of them was stored.
  virtual void park_given(std::vector<GivenMessage> messages,
                          std::function<void(WaitingOutcome)> done);

  // failures.h describes the arguments of these two. They change nothing.
  virtual void count_causes(std::function<void(CauseCensus)> done);
  virtual void search(SearchQuery query, std::function<void(SearchResult)> done);
  /// erasure.h describes the arguments.
  virtual void erase(EraseOrder order, std::function<void(EraseOutcome)> done);

  // flow.h describes the arguments of these three.
  virtual void list_groups(GroupQuery query, std::function<void(GroupAnswer)> done);
  /// Removes the ready and waiting messages of a group, and answers when that is durable.
  /// `messages_max` is as in purge().
  virtual void purge_group(std::string key, std::function<void(GroupAnswer)> done,
                           uint64_t messages_max = UINT64_MAX);
  /// Closes the breakers of the queue and of all its groups.
  virtual void close_breakers() {}

  /// Lets a trash look at its bounds again.
  virtual void trim_trash() {}
  /// Waits until the trash has the messages that are on their way there now. `done` gets false if
  /// they make no progress.
  virtual void await_trash(const std::function<void(bool)>& done) { done(true); }
  /// Tells a queue about its trash, for its figures and its log.
  virtual void note_trash(const TrashReport& /*report*/) {}
  /// Tells a fed queue how many messages it has yet to read, and when the first one was stored.
  virtual void note_feed_backlog(uint64_t /*count*/, uint64_t /*since_ms*/) {}

  // redrive.h describes the steps of a redrive.
  virtual void redrive(RedriveOrder order, std::shared_ptr<RedriveProgress> progress,
                       RedriveEvents events) = 0;
  virtual void go_redrive(uint64_t redrive) = 0;
  virtual void cancel_redrive(uint64_t redrive) = 0;

  // stream.h and stream_page.h describe the arguments of these three.
  virtual void read_stream(StreamQuery query, std::function<void(StreamPage)> done);
  virtual void change_stream(StreamChange change, std::function<void(StreamOutcome)> done);
  /// Answers when the queue's place is durable, or with 406 if the stream has too many places. The
  /// feed ends by itself with the queue. A second order for one queue changes nothing.
  virtual void feed(FeedOrder order, std::function<void(StreamOutcome)> done);

  // -- Calls that must be made on the queue's own shard.
  /// Answers a DeadLetterSink::route of this queue.
  virtual void dead_letter_done(uint64_t token, DeadLetterResult result) = 0;
  /// Resumes a move out of this queue that a crash interrupted. The broker calls it at a start,
  /// when all queues are back and `origin` was found in `holders`. The message is routed again to
  /// its other targets and then dropped. Returns false if the message is no longer here; the
  /// holders can then forget the move with close_move().
  virtual bool finish_move(const Origin& origin, std::vector<QueueId> holders) = 0;

 protected:
  /// The implementation keeps its own pointer to `profile` and writes the figures.
  QueueHandle(QueueId queue_id, Shard& shard, std::shared_ptr<const QueueProfile> profile)
      : id(queue_id), identity(profile->identity), shard_(shard), profile_(std::move(profile)) {}

 private:
  Shard& shard_;
  const std::shared_ptr<const QueueProfile> profile_;
};

}  // namespace tarry
