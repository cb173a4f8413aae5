#include "queue/consumers/gets.h"

namespace tarry {

void Gets::run() {
  while (!requests_.empty() && answer(requests_.front())) requests_.pop_front();
}

void Gets::refuse_all(const QueueReply& reply) {
  while (!requests_.empty()) {
    const Request request = requests_.front();
    requests_.pop_front();
    answers_.reply(request.from, request.token, reply);
  }
}

/// Returns false if the request has to wait.
bool Gets::answer(const Request& request) {
  while (Lane* lane = lanes_.highest_ready()) {
    Head head;
    const Fetch fetch = lanes_.head_of(*lane, head);
    if (fetch == Fetch::none) break;
    if (fetch == Fetch::pending)
      return !lane->log->read_failure().empty() && refuse_if_disk_fails(request);
    if (!expiry_.has_expired(head.fetched.record, head.redelivered)) {
      hand_out(request, *lane, head);
      return true;
    }
    const Expiry::Attempt attempt = expiry_.kill_head(*lane, head);
    if (attempt == Expiry::Attempt::no_room) return refuse_if_disk_fails(request);
    if (attempt == Expiry::Attempt::no_budget) return false;
  }
  queue_.counts.add(Figure::got_empty);
  answers_.reply(request.from, request.token, {});
  return true;
}

void Gets::hand_out(const Request& request, Lane& lane, Head& head) {
  const Fetched& fetched = head.fetched;
  lanes_.hand_out(lane, head, request.peek);
  settlement_.note_delivered(1, fetched.record.body.size());
  if (request.no_ack) {
    queue_.counts.add(Figure::got_no_ack);
  } else {
    queue_.counts.add(Figure::got);
  }
  queue_.counts.add(Figure::redelivered, head.redelivered);
  const std::string error = fetched.has_error ? lane.log->park_error(fetched.position) : "";
  const Delivery delivery{fetched.record,   fetched.position,           lane.number, head.counter,
                          head.redelivered, queue_.counts_deliveries(), error};
  QueueReply reply;
  reply.got = &delivery;
  reply.message_count = lanes_.ready();
  if (!answers_.reply(request.from, request.token, reply))
    settlement_.take_back(ConsumerId{}, std::span(&delivery, 1));
}

/// Returns false, and looks again later, if the disk has no error.
bool Gets::refuse_if_disk_fails(const Request& request) {
  QueueReply reply;
  reply.error = lanes_.disk_error();
  if (!reply.error) {
    queue_.watch_disk();
    return false;
  }
  answers_.reply(request.from, request.token, reply);
  return true;
}

}  // namespace tarry
