#include "broker/management/getting.h"

#include <algorithm>

#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/slices.h"

namespace tarry {
namespace {

/// Fills in everything but the body.
GotMessage got_message(const Delivery& delivery, uint64_t still_ready) {
  GotMessage message;
  const RouteParts route = split_route(delivery.record.route);
  message.exchange = route.exchange;
  message.routing_key = route.routing_key;
  message.redelivered = delivery.redelivered;
  message.message_count = still_ready;
  std::string buffer;
  message.header =
      as_text(delivery.header_to_send(buffer, without_hidden_headers(delivery.record.header)));
  return message;
}

Outcome outcome_of(GetMode mode) {
  switch (mode) {
    case GetMode::ack_requeue_true:
      return Outcome::put_back;
    case GetMode::reject_requeue_true:
      return Outcome::reject_requeue;
    case GetMode::ack_requeue_false:
      return Outcome::auto_ack;
    case GetMode::reject_requeue_false:
      return Outcome::drop;
  }
  return Outcome::put_back;
}

/// Gets one after another, then settles them all: what is put back must not be got again by the
/// same request.
class Getting : public std::enable_shared_from_this<Getting> {
 public:
  Getting(ShardDesk& desk, std::shared_ptr<QueueHandle> queue, const GetOrder& order,
          Answer<std::vector<GotMessage>> answer)
      : desk_(desk), queue_(std::move(queue)), order_(order), answer_(std::move(answer)) {}

  void next() {
    if (messages_.size() == order_.count) {
      finish({});
      return;
    }
    uint64_t token =
        desk_.expect([self = shared_from_this()](const QueueReply& reply) { self->take(reply); });
    if (order_.mode == GetMode::ack_requeue_true) return queue_->peek(desk_.me(), token);
    queue_->get(false, desk_.me(), token);
  }

 private:
  static constexpr uint64_t kMessageOverheadBytes = 512;  // of its JSON object
  static constexpr uint64_t kBytesPerSlice = 128 << 10;   // including that overhead
  static constexpr size_t kMessagesPerSettle = 32;
  static constexpr int64_t kStepsOfSettle = 256;

  Shard& shard() const { return desk_.home().shard(); }

  /// A queue on this shard answers in the same turn, so without a pause that turn would last until
  /// the last message.
  void next_or_pause() {
    if (bytes_ < pause_at_bytes_) return next();
    pause_at_bytes_ = bytes_ + kBytesPerSlice;
    shard().post_slice([self = shared_from_this()] { self->next(); });
  }

  void take(const QueueReply& reply) {
    if (reply.error || !reply.got) {
      finish(reply.error);
      return;
    }
    const Delivery& delivery = *reply.got;
    const Body& body = delivery.record.body;
    GotMessage& message = messages_.emplace_back(got_message(delivery, reply.message_count));
    runs_.push_back(delivery.to_settle({}));
    const size_t shown = std::min<uint64_t>(body.size(), order_.truncate);
    message.omitted_bytes = body.size() - shown;
    bytes_ += kMessageOverheadBytes + message.header.size() + shown;
    if (bytes_ > order_.bytes_max) {
      return leave_last(PeerError::precondition_failed(
          "the message has " + std::to_string(body.size()) +
          " bytes, but memory_limit_bytes allows only " + std::to_string(order_.bytes_max) +
          " in one response; use 'truncate', or get the message over AMQP"));
    }
    if (!body.in_file()) {
      message.body = as_text(body.bytes().first(shown));
      return next_or_pause();
    }
    body.file().read(*Shard::current(), 0, shown, [self = shared_from_this()](BodyFile::Read read) {
      if (!read.failure.empty()) return self->leave_last(PeerError::soft(506, read.failure));
      self->messages_.back().body = std::move(read.bytes);
      self->next();
    });
  }

  /// Returns the last message to its queue untouched, and ends the request.
  void leave_last(const PeerError& why) {
    queue_->settle(Outcome::not_delivered, {&runs_.back(), 1});
    runs_.pop_back();
    messages_.pop_back();
    finish(why);
  }

  void finish(const std::optional<PeerError>& error) {
    repeat_in_slices(shard(), kStepsOfSettle, [self = shared_from_this(), error] {
      if (self->settle_some()) return true;
      if (error && self->messages_.empty())
        self->answer_(*error);
      else
        self->answer_(std::move(self->messages_));
      return false;
    });
  }

  /// Returns true if some messages are still unsettled.
  bool settle_some() {
    if (order_.mode == GetMode::ack_requeue_true) {
      // Each is put back before those that came after it. A pause would let a consumer take them
      // out of order.
      for (auto run = runs_.rbegin(); run != runs_.rend(); ++run)
        queue_->settle(outcome_of(order_.mode), {&*run, 1});
      return false;
    }
    const size_t count = std::min(kMessagesPerSettle, runs_.size() - settled_);
    if (count > 0)
      queue_->settle(outcome_of(order_.mode), std::span(runs_).subspan(settled_, count));
    settled_ += count;
    return settled_ < runs_.size();
  }

  ShardDesk& desk_;
  const std::shared_ptr<QueueHandle> queue_;
  const GetOrder order_;
  uint64_t bytes_ = 0, pause_at_bytes_ = kBytesPerSlice;
  size_t settled_ = 0;
  Answer<std::vector<GotMessage>> answer_;
  std::vector<GotMessage> messages_;
  std::vector<SettleRun> runs_;
};

}  // namespace

void get_for_operator(ShardDesk& desk, std::shared_ptr<QueueHandle> queue, const GetOrder& order,
                      Answer<std::vector<GotMessage>> answer) {
  std::make_shared<Getting>(desk, std::move(queue), order, std::move(answer))->next();
}

}  // namespace tarry
