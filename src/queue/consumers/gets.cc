#include "queue/consumers/gets.h"

#include "queue/flow/flow.h"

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

Fetch Gets::find(Request& request, Pick& pick) {
  if (Flow* flow = request.peek ? nullptr : queue_.flow) {
    if (!flow->may_get(request.from.connection, request.host)) return Fetch::none;
    const Fetch fetch = flow->next(pick, true);
    if (fetch != Fetch::none) return fetch;
    // A rejected message keeps its place in its group until its record has been read.
    const bool waits = retries_.has_undecided_from(request.asked_ms) ||
                       flow->delivers_soon(request.awaited, request.syncs);
    return waits ? Fetch::pending : Fetch::none;
  }
  pick.lane = lanes_.highest_ready();
  return pick.lane ? pick.lane->head(pick.head) : Fetch::none;
}

/// Returns false if the request has to wait.
bool Gets::answer(Request& request) {
  if (request.held) return read_header(request, *request.held);
  for (;;) {
    Pick pick;
    const Fetch fetch = find(request, pick);
    if (fetch == Fetch::none) break;
    if (fetch == Fetch::pending) {
      const bool fails =
          !(pick.lane ? pick.lane->log->read_failure() : lanes_.read_failure()).empty();
      return fails && refuse_if_disk_fails(request);
    }
    if (!expiry_.has_expired(pick.head.fetched, pick.head.redelivered)) {
      const auto timing = waiting_.check_timing(*pick.lane, pick.head);
      if (timing == WaitingMessages::Timing::planned) continue;
      if (timing == WaitingMessages::Timing::blocked) return refuse_if_disk_fails(request);
      hand_out(request, pick);
      return true;
    }
    const Expiry::Attempt attempt = expiry_.kill_head(*pick.lane, pick.head);
    if (attempt == Expiry::Attempt::no_room) return refuse_if_disk_fails(request);
    if (attempt == Expiry::Attempt::no_budget) return false;
  }
  queue_.counts.add(Figure::got_empty);
  answers_.reply(request.from, request.token, {});
  return true;
}

bool Gets::read_header(const Request& request, const SettleRun& held) {
  // After a deadline, the message may have ended, and the queue may have slept since.
  const Lane* lane = lanes_.find(held.lane);
  Fetched fetched;
  const Fetch fetch = lane ? lane->log->read(held.run.first, fetched) : Fetch::none;
  if (fetch == Fetch::pending && lane->log->read_failure().empty()) return false;
  Delivery delivery;
  delivery.record.header = fetched.record.header;
  QueueReply reply;
  if (fetch == Fetch::ok) reply.got = &delivery;
  answers_.reply(request.from, request.token, reply);
  return true;
}

void Gets::hand_out(const Request& request, Pick& pick) {
  Lane& lane = *pick.lane;
  Head& head = pick.head;
  const Fetched& fetched = head.fetched;
  lane.hand_out(head, request.peek);
  if (queue_.flow && !request.peek) queue_.flow->note_got(pick, request.from.connection);
  if (request.no_ack) {
    queue_.counts.add(Figure::got_no_ack);
  } else {
    queue_.counts.add(Figure::got);
  }
  queue_.counts.add(Figure::redelivered, head.redelivered);
  const std::string error = fetched.has_error ? lane.log->park_error(fetched.position) : "";
  Delivery delivery{fetched.record,   fetched.position,           lane.number, head.counter,
                    head.redelivered, queue_.counts_deliveries(), error};
  settlement_.note_got(delivery, request.from.connection);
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
