#pragma once

#include <cstdint>
#include <span>
#include <utility>
#include <vector>

#include "queue/core/fifo.h"
#include "queue/core/headway.h"
#include "queue/core/queue_context.h"
#include "queue/ready/lanes.h"
#include "queue/shard/remote_batch.h"

namespace tarry {

/// A successful reply that has not been sent yet.
struct PendingReply {
  Requester to;
  uint64_t token = 0;
  uint64_t message_count = 0;
};

/// Tells a consumer's connection of a cancel or of credit. It needs no queue.
void send_note(QueueShard& home, Requester to, RemoteBatch::Note what, ConsumerId consumer,
               uint32_t count = 0);

/// Sends a queue's confirms, replies and notes to connections, and holds them back until what they
/// promise is durable.
class Answers {
 public:
  enum class Verdict : uint8_t {
    accepted,
    missed,   ///< A cancel came too late or found nothing, or a retry has been superseded.
    refused,  ///< The queue is full or gone.
    no_room,  ///< The disk accepts nothing at present.
  };
  enum class When : uint8_t { turn_end, durable };

  explicit Answers(QueueContext& queue) : queue_(queue) {}

  // -- Confirms

  /// Queues the confirm for a PublishRequest, an OwnWord or a CancelRequest that wants one.
  template <class Publish>
  void confirm(const Publish& publish, Verdict verdict, When when = When::turn_end) {
    if (publish.publish_number == 0) return;
    if constexpr (requires { publish.convoy; }) {
      if (verdict >= Verdict::refused && publish.convoy != 0) stop_convoy(publish.convoy, verdict);
    }
    add_confirm(
        when == When::durable ? next_batch_.confirms : confirms_, publish.from,
        {publish.channel, publish.channel_serial, publish.publish_number, publish.publish_number,
         verdict >= Verdict::refused, verdict == Verdict::no_room, verdict == Verdict::missed});
  }
  /// If the queue has refused an earlier message of its convoy, this gives the publish the same
  /// answer and returns true.
  bool refuse_if_convoy_stopped(const PublishRequest& publish);
  /// Confirms a settlement by a publish to amq.retry. An accepted one has to be durable first.
  void confirm_settlement(const OwnWord& word, Verdict verdict = Verdict::accepted) {
    confirm(word, verdict, when_stored(verdict == Verdict::accepted));
  }
  /// Returns When::durable for something persistent in a durable queue.
  When when_stored(bool persistent) const {
    return persistent && queue_.identity.durable ? When::durable : When::turn_end;
  }

  Headway& headway() { return headway_; }

  // -- Replies and notes

  /// Sends a reply now. Returns false if the connection is known to be gone.
  bool reply(Requester to, uint64_t token, const QueueReply& reply);
  /// Queues a reply for send_replies(). It is sent unchanged even if the queue ends before that.
  void reply_at_turn_end(Requester to, uint64_t token, QueueReply reply);
  void reply_when_durable(PendingReply reply) { next_batch_.replies.push_back(reply); }
  void note(Requester to, RemoteBatch::Note what, ConsumerId consumer, uint32_t count = 0) {
    send_note(queue_.home, to, what, consumer, count);
  }

  // -- Moves

  /// Tells the targets of a move when the source's drop of its copy is durable.
  void report_drop_when_durable(uint64_t token);
  bool has_unreported_drops();

  /// Nothing more is promised until the definitions that the broker has by now are stored too, such
  /// as that of a new durable queue.
  void wait_for_definition() { ++definitions_owed_; }
  bool waits_for_definition() const { return definitions_stored_ < definitions_owed_; }
  bool idle() const {
    return confirms_.empty() && replies_.empty() && next_batch_.empty() && batches_.empty() &&
           held_replies_.empty();
  }

  // -- The end of a turn

  void send_replies();
  /// A transient queue stores nothing. Its purges and commits are final only when other queues have
  /// durably dropped the messages that they moved here, so this holds the replies until then.
  void hold_replies_for_sources(const Lanes& lanes);
  /// This turn's answers also wait for what the queue writes when their barrier has passed.
  void wait_twice() { next_batch_.waits_twice = !next_batch_.empty(); }
  void ask_barrier() {
    if (!next_batch_.empty()) start_batch(std::exchange(next_batch_, {}));
  }
  void send_confirms() {
    if (!confirms_.empty()) send_turn_confirms();
  }

  // -- The end of the queue

  /// Refuses the confirms that wait for the disk. Returns the replies that wait for it, because
  /// their commits and purges have succeeded.
  std::vector<PendingReply> end();
  /// Sends the replies once the queue's deletion is stored. A crash before that would bring the
  /// queue back with its messages.
  void reply_after_removal(std::span<const PendingReply> replies, std::optional<PeerError> error);
  /// Answers the commits and purges that came after end() with an error.
  void refuse_late_replies();

 private:
  struct PendingConfirm {
    Requester to;
    ConfirmRange range;
  };
  struct EarlyReply {
    Requester to;
    uint64_t token;
    QueueReply reply;
  };
  /// Everything in a batch waits for the same barrier.
  struct Batch {
    std::vector<PendingConfirm> confirms;
    std::vector<PendingReply> replies;
    std::vector<uint64_t> dropped_moves;
    bool waits_twice = false;
    bool empty() const { return confirms.empty() && replies.empty() && dropped_moves.empty(); }
  };
  struct HeldReplies {
    std::vector<PendingReply> replies;
    std::vector<std::pair<uint8_t, uint64_t>> last_arrivals;  // lane and position_key
    uint64_t until_ms;
  };

  static void add_confirm(std::vector<PendingConfirm>& list, Requester to,
                          const ConfirmRange& range) {
    if (!list.empty()) {
      ConfirmRange& last = list.back().range;
      if (last.last + 1 == range.first && last.channel == range.channel &&
          last.channel_serial == range.channel_serial && last.refused == range.refused &&
          last.no_room == range.no_room && last.missed == range.missed && list.back().to == to) {
        ++last.last;
        return;
      }
    }
    list.push_back({to, range});
  }
  void stop_convoy(uint32_t convoy, Verdict verdict);
  void send_turn_confirms();
  void send(std::span<const PendingConfirm> confirms);
  void start_batch(Batch&& batch);
  void on_batch_durable();
  void finish_first_batch();
  void finish(const Batch& batch);
  void release_first_held();

  QueueContext& queue_;
  std::vector<PendingConfirm> confirms_;  // sent at the end of this turn
  std::vector<ConfirmRange> ranges_;      // scratch space for send()
  Headway headway_;
  Fifo<EarlyReply> replies_;
  Batch next_batch_;
  Fifo<Batch> batches_;  // wait for their barriers, oldest first
  Fifo<HeldReplies> held_replies_;
  uint64_t definitions_owed_ = 0, definitions_stored_ = 0;
};

}  // namespace tarry
