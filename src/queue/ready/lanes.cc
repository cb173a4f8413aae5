#include "queue/ready/lanes.h"

#include <algorithm>
#include <utility>

#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

struct LogSizes {
  uint64_t disk_bytes = 0, memory_bytes = 0, segments = 0;

  LogSizes& add(const MessageLog& log) {
    disk_bytes += log.disk_bytes();
    memory_bytes += log.memory_bytes();
    segments += log.segment_count();
    return *this;
  }
  void publish(QueueFigures& figures) const {
    figures.set(Figure::disk_bytes, disk_bytes);
    figures.set(Figure::memory_bytes, memory_bytes);
    figures.set(Figure::segments, segments);
  }
};

}  // namespace

Lane* Lanes::create(uint8_t number) {
  constexpr uint64_t kOpenErrorLogMs = 1000;
  auto log = MessageLog::open(queue_.store, queue_.log_options(number));
  if (log) return &adopt(number, std::move(*log));
  if (queue_.now_ms() < last_open_error_ms_ + kOpenErrorLogMs) return nullptr;
  last_open_error_ms_ = queue_.now_ms();
  queue_.home.impl().log->error("{}: cannot open its log, so publishes are refused: {}",
                                queue_.label(), log.error().message());
  return nullptr;
}

Lane& Lanes::adopt(uint8_t number, std::unique_ptr<MessageLog> log) {
  if (by_number_.size() <= number) by_number_.resize(size_t{number} + 1);
  Lane& lane = *(by_number_[number] = std::make_unique<Lane>());
  lane.number = number;
  lane.log = std::move(log);
  lane.log->set_waker([this] { queue_.schedule(); });
  lane.log->set_size_watcher([this] { publish_sizes(); });
  existing_.insert(std::ranges::lower_bound(existing_, number, {}, &Lane::number), &lane);
  return lane;
}

/// A quorum queue without x-max-priority has one lane, in which such messages are urgent. This is
/// not inlined, because it would cost every other publish a few instructions.
[[gnu::noinline]] void Lanes::note_high_priority(Lane& lane) const {
  if (queue_.identity.type != QueueType::quorum || queue_.identity.max_priority > 0) return;
  const Position end = lane.log->end_position();
  lane.log->mark_urgent({end.segment, end.ordinal - 1, 0});
}

Result<std::unique_ptr<MessageLog>> Lanes::recover_log(uint8_t number, SeeParked in_batch,
                                                       SeeDying see_dying) {
  MessageLog::Options options = queue_.log_options(number);
  options.queue_ttl_ms = queue_.ttl_ms();
  options.in_batch = std::move(in_batch);
  options.see_dying = std::move(see_dying);
  options.is_letter = [](ByteSpan header) {
    const auto view = PropertiesView::parse(header);
    return view && view->has_fault;
  };
  return MessageLog::open(queue_.store, options);
}

Lane& Lanes::adopt_recovered(uint8_t number, std::unique_ptr<MessageLog> log) {
  Lane& lane = adopt(number, std::move(log));
  // If any message may have an expiration, all of them are checked until the queue is empty.
  lane.own_ttl_seen = lane.log->has_recovered_ttl();
  lane.greatest_own_expiry = UINT64_MAX;
  if (lane.own_ttl_seen) lane.ttl_search.emplace();
  persistent_seen_ = 1;
  if (FailureLog(*lane.log).may_hold_letters()) note_letter();
  return lane;
}

Lanes::List Lanes::release() {
  for (Lane* lane : std::exchange(existing_, {})) {
    // The log may outlive the queue, and its label refers to the profile.
    lane->log->set_waker([profile = queue_.profile()] {});
    lane->log->set_size_watcher({});
  }
  return std::exchange(by_number_, {});
}

bool Lanes::idle() const {
  if (existing_.size() != 1) return existing_.empty() && last_open_error_ms_ == 0;
  const Lane& lane = *existing_.front();
  return lane.idle() && (lane.arrivals_ticket == 0 || queue_.store.passed(lane.arrivals_ticket));
}

SleepingLanes Lanes::fall_asleep(std::function<void()> ask_for_turn) {
  if (existing_.empty()) return {};
  Lane& lane = *existing_.front();
  lane.log->set_waker(std::move(ask_for_turn));
  lane.log->set_size_watcher(
      [&log = *lane.log, &figures = queue_.figures()] { LogSizes().add(log).publish(figures); });
  return {std::move(lane.log), transient_seen_, persistent_seen_, lane.number};
}

void Lanes::wake(SleepingLanes lanes) {
  if (lanes.log) adopt(lanes.number, std::move(lanes.log)).greatest_own_expiry = UINT64_MAX;
  transient_seen_ = lanes.transient_seen;
  persistent_seen_ = lanes.persistent_seen;
}

Lane* Lanes::find_live(uint8_t number, const Position& position) const {
  Lane* lane = find(number);
  return lane && lane->log->live(position) && !lane->is_withdrawn(position) ? lane : nullptr;
}

size_t Lanes::unpacked_returns() const {
  size_t count = 0;
  for (const Lane* lane : existing_) count += lane->returns.unpacked_count();
  return count;
}

void Lanes::pack_requeued() {
  constexpr size_t kRunsWorthATurn = 64;
  for (Lane* lane : existing_) {
    if (lane->requeued.pack(queue_.store) >= kRunsWorthATurn) queue_.schedule_after_barrier();
    if (lane->paced) lane->paced->runs().pack(queue_.store);
  }
}

void Lanes::publish_sizes() {
  LogSizes sizes;
  for (const Lane* lane : existing_) sizes.add(*lane->log);
  sizes.publish(queue_.figures());
}

Fetch Lanes::head_of(Lane& lane, Head& out) {
  while (!lane.returns.empty()) {
    const DueReturns::Entry entry = lane.returns.front();
    const Fetch fetch = lane.log->read(entry.position, out.fetched);
    if (fetch == Fetch::none) {  // The record is damaged, and the log has reported it.
      lane.returns.take_front();
      continue;
    }
    out.from = Head::From::returned;
    out.counter = entry.counter;
    out.redelivered = !lane.is_new(entry);
    return fetch;
  }
  while (lane.requeued_comes_first()) {
    const RequeuedRuns::Entry entry = lane.requeued.front();
    if (waits_for_counter(entry)) return Fetch::pending;
    const Fetch fetch = lane.log->read(entry.run.first, out.fetched);
    if (fetch == Fetch::none) {
      (void)lane.requeued.take_front(std::nullopt);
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
  return fresh_head_of(lane, out);
}

bool Lanes::waits_for_counter(const RequeuedRuns::Entry& entry) {
  if (entry.ticket == 0 || queue_.store.passed(entry.ticket)) return false;
  queue_.schedule_after_barrier();
  queue_.watch_disk();
  return true;
}

Fetch Lanes::head_at(Lane& lane, const Position& position, Head& out, uint32_t body_bytes,
                     uint64_t due_ms) {
  MessageLog& log = *lane.log;
  if (log.is_fresh(position)) {
    const bool next = log.cursor_is_at(position);
    const Fetch fetch =
        next ? log.peek(out.fetched) : log.read_scattered(position, body_bytes, out.fetched);
    out.from = next ? Head::From::fresh : Head::From::ahead_of_cursor;
    out.counter = out.fetched.counter;
    out.redelivered = out.fetched.redelivered;
    return fetch == Fetch::ok && out.fetched.position != position ? Fetch::none : fetch;
  }
  const auto returned = lane.returns.find(due_ms, position);
  const auto requeued = returned ? std::nullopt : lane.find_requeued(position);
  if (!returned && !requeued) return Fetch::none;
  if (requeued && waits_for_counter(*requeued)) return Fetch::pending;
  const Fetch fetch = log.read_scattered(position, body_bytes, out.fetched);
  out.from = returned ? Head::From::among_returned : Head::From::among_requeued;
  out.counter = returned ? returned->counter : requeued->counter;
  out.redelivered =
      returned ? !lane.is_new(*returned) : requeued->redelivered || out.fetched.redelivered;
  out.due_ms = due_ms;
  // The record is damaged, and the log has reported it.
  if (fetch == Fetch::none && !lane.returns.take(due_ms, position))
    lane.take_requeued(position, std::nullopt);
  return fetch;
}

/// As in RabbitMQ 4.0, two of three turns go to the first urgent message and the third to the
/// oldest message, so that normal ones do not starve.
Fetch Lanes::fresh_head_of(Lane& lane, Head& out) {
  constexpr uint8_t kUrgentTurnsMax = 2;
  MessageLog& log = *lane.log;
  Fetch fetch = log.peek(out.fetched);
  out.from = Head::From::fresh;
  out.urgent_turn =
      fetch == Fetch::ok && log.may_have_urgent() && lane.urgent_turns < kUrgentTurnsMax;
  if (out.urgent_turn && !log.is_urgent(out.fetched.position)) {
    fetch = log.peek_urgent(out.fetched);
    if (fetch == Fetch::none) return fresh_head_of(lane, out);
    out.from = Head::From::ahead_of_cursor;
  }
  out.counter = out.fetched.counter;
  out.redelivered = out.fetched.redelivered;
  return fetch;
}

void Lanes::take_head(Lane& lane, Head& head) {
  switch (head.from) {
    case Head::From::returned:
      lane.returns_out.set(position_key(head.fetched.position), lane.returns.front_due_ms());
      lane.uncounted_returns_out |= head.counter == 0;
      lane.returns.take_front(head.fetched.record.body.size());
      lane.log->take_back(head.fetched.position);
      return;
    case Head::From::requeued:
      (void)lane.requeued.take_front(head.fetched.record.body.size());
      lane.log->take_back(head.fetched.position);
      return;
    case Head::From::among_returned:
      lane.returns_out.set(position_key(head.fetched.position), head.due_ms);
      lane.uncounted_returns_out |= head.counter == 0;
      (void)lane.returns.take(head.due_ms, head.fetched.position, head.fetched.record.body.size());
      lane.log->take_back(head.fetched.position);
      return;
    case Head::From::among_requeued:
      (void)lane.take_requeued(head.fetched.position, head.fetched.record.body.size());
      lane.log->take_back(head.fetched.position);
      return;
    case Head::From::paced:
      lane.paced->take_next(head.fetched.record.body.size());
      lane.log->take_back(head.fetched.position);
      return;
    case Head::From::fresh:
      lane.log->take();
      break;
    case Head::From::ahead_of_cursor:
      (void)lane.log->take_fresh(head.fetched.position,
                                 static_cast<uint32_t>(head.fetched.record.body.size()));
      break;
  }
  lane.urgent_turns = head.urgent_turn ? lane.urgent_turns + 1 : 0;
}

void Lanes::hand_out(Lane& lane, Head& head, bool peek) {
  take_head(lane, head);
  if (head.from == Head::From::paced) return;  // It has been delivered with this counter before.
  const Position& position = head.fetched.position;
  if (peek) {
    note_no_delivery(lane, {position, 1}, head.counter);
  } else if (head.from != Head::From::fresh || head.counter > 0 ||
             lane.log->wants_notes_from(position)) {
    note_delivery(lane, position, head.counter);
  }
}

void Lanes::hand_out_returns(Lane& lane, uint32_t count) const {
  const DueReturns::Entry first = lane.returns.front();
  lane.returns_out.set(position_key(first.position), lane.returns.front_due_ms(), count);
  lane.returns.take_front_run(count);
  lane.log->take_back(first.position, count);
  note_delivery(lane, first.position, first.counter, count);
}

void Lanes::remove_head(Lane& lane, Head& head) {
  take_head(lane, head);
  const Position& position = head.fetched.position;
  if (head.from == Head::From::returned || head.from == Head::From::among_returned)
    lane.returns_out.erase(position_key(position));
  if (head.from == Head::From::paced) lane.paced->forget({position, 1});
}

/// A count that no delivery has noted needs no correction, which would erase the note of a first
/// delivery ahead of the cursor.
void Lanes::note_no_delivery(Lane& lane, const Run& run, uint32_t counter) const {
  if (counter == 0 || queue_.counts_deliveries()) lane.log->note_no_delivery(run, counter);
}

void Lanes::note_delivery(Lane& lane, const Position& position, uint32_t counter,
                          uint32_t count) const {
  if (counter > 0 && !queue_.counts_deliveries()) return;
  // Only a dead letter reveals which count was shown, so other queues save the extra write.
  lane.log->note_delivery(
      position, counter, counter == 0 || queue_.settings().dead_letter_exchange.has_value(), count);
}

uint32_t Lanes::last_shown(const Lane& lane, const Position& position, uint32_t counter) const {
  if (!queue_.counts_deliveries() || counter == 0) return 0;
  return lane.log->counter_was_shown(position) ? counter : counter - 1;
}

void Lanes::purge() {
  for (Lane* lane : existing_) {
    lane->log->purge();
    lane->requeued.clear();
    lane->returns.clear();
    if (lane->paced) lane->paced->runs().clear();
  }
}

uint64_t Lanes::persistent_share(uint64_t count) const {
  if (transient_seen_ == 0) return count;
  return count * persistent_seen_ / (persistent_seen_ + transient_seen_);
}

void Lanes::note_empty() {
  transient_seen_ = persistent_seen_ = 0;
  queue_.figures().may_hold_letters.store(false, std::memory_order_relaxed);
  for (Lane* lane : existing_) {
    lane->own_ttl_seen = false;
    lane->urgent_turns = 0;
    lane->paced.reset();
  }
}

bool Lanes::holds_move(const Origin& origin) const {
  return std::ranges::any_of(existing_, [&](Lane* lane) { return lane->log->holds_move(origin); });
}

/// A persistent message that was moved here must be on the disk before it moves on. Otherwise a
/// power cut could keep the copy in the next queue and lose this one, and the first source would
/// send the message again. A transient queue stores nothing, so it waits until the source has
/// durably dropped its copy.
void Lanes::note_arrival(Lane& lane, const Position& position, const Origin& origin) const {
  if (!queue_.identity.durable) return lane.open_arrivals.add(origin, position_key(position));
  if (lane.arrivals_ticket == 0 || queue_.store.passed(lane.arrivals_ticket))
    lane.arrivals_from = position_key(position);
  lane.arrivals_ticket = queue_.store.ticket();
}

Ticket Lanes::arrival_ticket(Lane& lane, const Run& run) const {
  if (lane.arrivals_ticket == 0) [[likely]]
    return 0;
  if (queue_.store.passed(lane.arrivals_ticket)) return lane.arrivals_ticket = 0;
  return position_key(run.first) + run.count > lane.arrivals_from ? lane.arrivals_ticket : 0;
}

void Lanes::close_move(const Origin& origin) {
  for (Lane* lane : existing_) {
    lane->log->close_move(origin);
    if (lane->open_arrivals.close(origin) || queue_.ending()) queue_.schedule();
  }
}

bool Lanes::has_open_moves() const {
  return std::ranges::any_of(existing_, [](Lane* lane) { return lane->log->has_open_moves(); });
}

std::string_view Lanes::read_failure() const {
  for (const Lane* lane : existing_) {
    if (!lane->log->read_failure().empty()) return lane->log->read_failure();
  }
  return {};
}

std::optional<PeerError> Lanes::disk_error() const {
  if (const std::string_view failure = read_failure(); !failure.empty()) {
    return PeerError::soft(506, queue_.label(": ").append(failure));
  }
  if (!queue_.store.store().refuses_appends()) return std::nullopt;
  return PeerError::soft(506, queue_.label(": the disk is full or writes to it fail"));
}

}  // namespace tarry
