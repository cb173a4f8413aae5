// How a federation link and a shovel on demand keep to the pace of the readers here.
#include <algorithm>

#include "links/source.h"
#include "tarrymq/queue/queue_handle.h"

namespace tarry::links {

/// Only a consumer whose prefetch is used up has no delivery on its way, which a quorum queue of
/// RabbitMQ would take back and count as an attempt. So the window grows only then.
void Source::follow_demand() {
  if (!run_.target_readers || stream_.is_stream() || !started_ || !is_open() || run_.finishing)
    return;
  while (MessagePtr next = demand_.next()) target_->take(std::move(next));
  demand_.ask_for_room(held_.size() - demand_.waiting());
  const uint16_t wanted = demand_.window();
  if (cancelling_) return;
  if (wanted == 0) return rest();
  const bool grows = wanted > window_ && wanted >= std::min<int>(2 * window_, definition_.prefetch);
  if (consumer_.empty() || wanted < window_ || (grows && held_.size() >= window_)) consume(wanted);
}

/// The queue here knows its room only when all that was fetched has arrived in it.
void Source::ask_for_room() {
  QueueHandle* queue = run_.link.queue.get();
  if (!queue || !started_ || !may_ask_ || room_waiter_ || cancelling_ || !held_.empty() ||
      run_.finishing || queue->figures()[Figure::consumers] == 0)
    return;
  room_waiter_ = std::make_shared<const std::function<void(uint32_t)>>(
      [this, &loop = run_.shared.loop, alive = std::weak_ptr(alive_)](uint32_t room) {
        loop.post([this, alive, room] {
          if (!alive.expired()) on_room(room);
        });
      });
  queue->await_room(room_waiter_);
}

void Source::on_room(uint32_t room) {
  room_waiter_.reset();
  // If messages have come meanwhile, it asks again when they are in the queue.
  if (!is_open() || run_.finishing || cancelling_ || !held_.empty()) return;
  may_ask_ = false;
  const auto wanted = static_cast<uint16_t>(std::min<uint32_t>(room, definition_.prefetch));
  if (wanted == 0) return rest();
  room_ms_ = monotonic_ms();
  if (consumer_.empty() || wanted < window_ || wanted >= 2 * window_) {
    if (!consumer_.empty() && awaits_deliveries()) return;
    consume(wanted);
  }
  may_ack_ = true;
  flush();
}

bool Source::has_readers() const {
  return definition_.is_federation() ? run_.link.queue->figures()[Figure::consumers] > 0
                                     : demand_.window() > 0;
}

/// Each acknowledgement lets the source deliver another message.
bool Source::withholds_acks() const {
  return !consumer_.empty() && !may_ack_ && !run_.finishing &&
         (definition_.is_federation() || (!stream_.is_stream() && demand_.window() == 0));
}

/// A quorum queue of RabbitMQ takes back the deliveries that a cancel overtakes. It counts an
/// attempt for each, and gives later ones to the new consumer first. So the link lets those come
/// that it has asked for.
bool Source::awaits_deliveries() {
  constexpr int64_t kOnTheirWayMs = 1000;
  return has_credit() && (monotonic_ms() <= credit_ms_ + kOnTheirWayMs || client().awaits_reply());
}

/// Nobody here wants a message now. But an auto-delete queue goes with its last consumer, and AMQP
/// does not show which queues are of that kind. So the link looks before it leaves.
void Source::rest() {
  constexpr int64_t kLookAgainMs = 1000;
  if (consumer_.empty() || looking_) return;
  const bool readers = has_readers();
  const int64_t now_ms = monotonic_ms();
  if (std::exchange(had_readers_, readers) == readers && now_ms < next_look_ms_) return;
  next_look_ms_ = now_ms + kLookAgainMs;
  if (!may_look_) return leave_or_stay(false, !has_credit() || now_ms < credit_ms_ + kLookAgainMs);
  looking_ = true;
  client().call(method::QueueDeclare{.queue = queue_, .passive = true},
                [this](const Method& reply) {
                  const auto& queue = std::get<method::QueueDeclareOk>(reply);
                  looking_ = false;
                  leave_or_stay(queue.consumer_count > 1, queue.message_count > 0);
                });
  flush();
}

/// A consumer that stays gets nothing more once its prefetch is used up, because the link withholds
/// its acknowledgements. RabbitMQ allows that for 30 minutes, so it takes one message now and then.
void Source::leave_or_stay(bool has_other_consumers, bool has_backlog) {
  constexpr int64_t kWithholdMaxMs = 15 * 60'000;
  if (consumer_.empty() || run_.finishing || awaits_deliveries()) return;
  if (!definition_.is_federation() && has_readers()) return;  // They have come back meanwhile.
  if (has_other_consumers) return cancel();
  if (!has_backlog && held_.empty() && !has_readers()) {
    // TarryMQ would keep an auto-delete queue for the messages that are not acknowledged.
    may_ack_ = !acks_.empty();
    return may_ack_ ? flush() : cancel();
  }
  if ((window_ > 1 && has_credit()) || withheld_ms_ < monotonic_ms() - kWithholdMaxMs) {
    consume(1);
    may_ack_ = true;
  }
}

}  // namespace tarry::links
