// A queue's lanes: their logs, and which message is the next (retry-rules 24).
#include <algorithm>

#include "queue/queue_actor.h"
#include "queue/queue_shard_impl.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

constexpr uint64_t kUnopenedLogMs = 1000;

}  // namespace

Result<std::unique_ptr<MessageLog>> QueueActor::open_log(uint8_t number, bool recovering) {
  MessageLog::Options options;
  const Store& store = store_.store();
  options.directory =
      (identity_.durable ? store.queue_directory(id_) : store.transient_directory(id_)) + "/" +
      std::to_string(number);
  options.durable = identity_.durable;
  options.queue_id = id_.value;
  options.lane = number;
  options.label = text_of("");
  if (recovering) {
    options.queue_ttl_ms = queue_ttl_ms_;
    options.in_batch = [this](const RecoveredPark& park) {
      companion().count_cold(park.ends_ms(queue_ttl_ms_));
    };
  }
  return MessageLog::open(store_, std::move(options));
}

void QueueActor::adopt_lane(uint8_t number, std::unique_ptr<MessageLog> log) {
  if (lanes_.size() <= number) lanes_.resize(size_t{number} + 1);
  auto lane = std::make_unique<Lane>();
  lane->number = number;
  lane->log = std::move(log);
  lane->log->set_waker([this] { schedule(); });
  lane->log->set_size_watcher([this] { publish_sizes(); });
  lanes_[number] = std::move(lane);
}

Lane* QueueActor::lane_for(uint8_t priority) {
  const auto number = static_cast<uint8_t>(std::min<uint16_t>(priority, identity_.max_priority));
  if (Lane* lane = find_lane(number)) [[likely]]
    return lane;
  auto log = open_log(number);
  if (!log) {
    if (now_floor_ms_ < last_unopened_log_ms_ + kUnopenedLogMs) return nullptr;
    last_unopened_log_ms_ = now_floor_ms_;
    home_.impl().log->error("{}: cannot open its log, publishes are refused: {}", text_of(""),
                            log.error().message());
    return nullptr;
  }
  adopt_lane(number, std::move(*log));
  return find_lane(number);
}

Lane* QueueActor::highest_ready() {
  for (size_t i = lanes_.size(); i-- > 0;) {
    Lane* lane = lanes_[i].get();
    if (lane && (lane->unpaced() > 0 || lane->paced_deliverable())) return lane;
  }
  return nullptr;
}

Fetch QueueActor::head_of(Lane& lane, Head& out) {
  while (!lane.returns.empty()) {
    const DueReturns::Entry& entry = lane.returns.front();
    const Fetch fetch = lane.log->read(entry.position, out.fetched);
    if (fetch == Fetch::none) {  // damaged: the log has reported it
      lane.returns.take_front();
      continue;
    }
    out.from = Head::From::returned;
    out.counter = entry.counter;
    out.redelivered = true;
    return fetch;
  }
  while (lane.requeued_comes_first()) {
    const RequeuedRuns::Entry& entry = lane.requeued.front();
    if (entry.ticket != 0 && !store_.passed(entry.ticket)) {
      ask_gate();
      watch_disk();
      return Fetch::pending;
    }
    const Fetch fetch = lane.log->read(entry.run.first, out.fetched);
    if (fetch == Fetch::none) {
      (void)lane.requeued.take_front(std::nullopt);  // only sums depend on what it had
      continue;
    }
    out.from = Head::From::requeued;
    out.counter = entry.counter;
    out.redelivered = entry.redelivered || out.fetched.redelivered;
    return fetch;
  }
  while (lane.paced_deliverable()) {
    const RequeuedRuns::Entry entry = lane.paced->next();
    const Fetch fetch = lane.log->read(entry.run.first, out.fetched);
    if (fetch == Fetch::none) {
      (void)lane.paced->runs().take(entry.run.first);
      continue;
    }
    out.from = Head::From::paced;
    out.counter = entry.counter;
    out.redelivered = true;
    return fetch;
  }
  const Fetch fetch = lane.log->peek(out.fetched);
  out.from = Head::From::fresh;
  out.counter = out.fetched.counter;
  out.redelivered = out.fetched.redelivered;
  return fetch;
}

void QueueActor::take_head(Lane& lane, Head& head) {
  switch (head.from) {
    case Head::From::returned:
      lane.returns_out[position_key(head.fetched.position)] = lane.returns.front_due_ms();
      lane.uncounted_returns_out |= head.counter == 0;
      lane.returns.take_front();
      lane.log->take_back(head.fetched.position);
      return;
    case Head::From::requeued:
      (void)lane.requeued.take_front(head.fetched.record.body.size());
      lane.log->take_back(head.fetched.position);
      return;
    case Head::From::paced:
      lane.paced->take_next();
      lane.log->take_back(head.fetched.position);
      return;
    case Head::From::fresh:
      lane.log->take();
      return;
  }
}

/// Takes the head for a client, and tells the log whether that is a delivery.
void QueueActor::hand_out(Lane& lane, Head& head, bool peek) {
  take_head(lane, head);
  if (head.from == Head::From::paced) return;  // it has been delivered with this counter before
  const Position& position = head.fetched.position;
  if (peek) {
    lane.log->note_no_delivery({position, 1}, head.counter);
  } else if (head.from != Head::From::fresh || head.counter > 0 ||
             lane.log->wants_notes_from(position)) {
    note_delivery(lane, position, head.counter);
  }
}

void QueueActor::note_delivery(Lane& lane, const Position& position, uint32_t counter) const {
  if (counter > 0 && !counting_) return;
  // Only a dead letter reveals which count was shown, so other queues save the extra write.
  lane.log->note_delivery(position, counter,
                          counter == 0 || settings_.dead_letter_exchange.has_value());
}

uint32_t QueueActor::last_shown(const Lane& lane, const Position& position,
                                uint32_t counter) const {
  if (!counting_ || counter == 0) return 0;
  return lane.log->counter_was_shown(position) ? counter : counter - 1;
}

void QueueActor::ask_gate() {
  if (gate_asked_) return;
  gate_asked_ = true;
  store_.when_durable([weak = weak_from_this()] {
    if (auto actor = weak.lock()) {
      actor->gate_asked_ = false;
      actor->schedule();
    }
  });
}

}  // namespace tarry
