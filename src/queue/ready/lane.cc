#include "queue/ready/lane.h"

#include <algorithm>

#include "queue/ready/expiry.h"
#include "tarrymq/storage/job_log.h"

namespace tarry {

/// After a restart, the earlier requeues are behind the cursor again. A retry that has overtaken
/// them and is then requeued takes its old place among them (retry-spec 24).
std::optional<ReadyRun> Lane::requeued_before_fresh(bool by_age) const {
  const auto first = came_back_.first(Place::requeued);
  if (!first || log->fresh_count() == 0 || log->cursor_has_passed(first->run.first)) return first;
  Fetched next;
  const Fetch fetch = log->peek(next);
  if (fetch != Fetch::ok) return fetch == Fetch::none ? first : std::nullopt;
  return (!by_age && !next.redelivered) || first->key() < position_key(next.position)
             ? first
             : std::nullopt;
}

std::optional<ReadyRun> Lane::next_paced() const {
  if (!paced_may_go()) return std::nullopt;
  const auto next =
      came_back_.first(Place::paced, kAnyPast, {ReadyRun::kByPosition, paced_cursor_});
  return next ? next : came_back_.first(Place::paced);
}

// -- Reading

Fetch Lane::head(Head& out) {
  while (const auto next = next_back()) {
    if (const Fetch fetch = read(*next, out); fetch != Fetch::none) return fetch;
  }
  return fresh_head(out);
}

/// Urgent messages go first.
Fetch Lane::fresh_head(Head& out) {
  Fetch fetch = log->peek(out.fetched);
  out.at_cursor =
      fetch != Fetch::ok || !log->may_have_urgent() || log->is_urgent(out.fetched.position);
  if (!out.at_cursor && (fetch = log->peek_urgent(out.fetched)) == Fetch::none) {
    queue_.schedule();  // Another lane may be next now.
    return Fetch::pending;
  }
  out.counter = out.fetched.counter;
  out.redelivered = out.fetched.redelivered;
  return fetch;
}

Fetch Lane::head_at(const Position& position, Head& out) {
  if (!log->is_fresh(position)) {
    auto ready = came_back_.find(position);
    if (ready && position.offset != 0) ready->run.first = position;
    return ready ? read(*ready, out) : Fetch::none;
  }
  out.at_cursor = log->cursor_is_at(position);
  const Fetch fetch = out.at_cursor ? log->peek(out.fetched) : log->read(position, out.fetched);
  out.counter = out.fetched.counter;
  out.redelivered = out.fetched.redelivered;
  return fetch == Fetch::ok && out.fetched.position != position ? Fetch::none : fetch;
}

Fetch Lane::read(const ReadyRun& ready, Head& out) {
  if (ready.ticket != 0 && !queue_.store.passed(ready.ticket)) {
    queue_.schedule_after_barrier();
    queue_.watch_disk();
    return Fetch::pending;
  }
  const Position& position = ready.run.first;
  const Fetch fetch = log->read(position, out.fetched);
  if (fetch == Fetch::none) came_back_.take(position);  // The log has reported the damage.
  if (fetch == Fetch::pending && ready.place == Place::due && !ready.packed) read_ahead(ready);
  out.at_cursor = false;
  out.counter = ready.counter;
  out.redelivered = ready.past != Past::none;
  return fetch;
}

/// Due messages may lie anywhere, and a disk serves many reads at once much faster than in turn.
void Lane::read_ahead(const ReadyRun& first) {
  constexpr size_t kRunsAhead = 128;
  if (CameBack::Key(first.order, first.key()) < read_ahead_to_) return;
  std::vector<Position> positions;
  for (std::optional<ReadyRun> due = first; due && positions.size() < kRunsAhead;) {
    positions.push_back(due->run.first);
    read_ahead_to_ = {due->order, due->end_key()};
    due = came_back_.first(Place::due, kAnyPast, read_ahead_to_);
  }
  log->read_ahead(positions);
}

// -- Leaving and coming back

std::optional<ReadyRun> Lane::take(const Position& position, std::optional<uint64_t> body_bytes,
                                   uint32_t count) {
  if (auto taken = came_back_.take(position, body_bytes, count)) {
    log->take_back(position, count);
    return taken;
  }
  if (!log->take_fresh(position, static_cast<uint32_t>(body_bytes.value_or(0)))) return {};
  return ReadyRun{
      .run = {position, 1}, .place = Place::fresh, .body_bytes = body_bytes.value_or(0)};
}

ReadyRun Lane::take(const Head& head) {
  ReadyRun taken{.run = {head.fetched.position, 1}, .place = Place::fresh};
  if (head.at_cursor) {
    log->take();
  } else {
    taken = take(head.fetched.position, head.fetched.record.body.size()).value_or(taken);
  }
  return taken;
}

/// This alone decides the kind of a message. A caller can only tell it of an earlier delivery.
inline Past Lane::past_of(const ReadyRun& ready, const Position& position) const {
  const bool is_new = ready.past == Past::none && ready.counter == 0 &&
                      ready.place != Place::paced && !log->was_delivered(position) &&
                      (ready.place != Place::due || FailureLog(*log).was_planned(position));
  return is_new ? Past::none : Past::delivered;
}

/// Returns how many messages at the start of the run share their line.
inline uint32_t Lane::count_alike(const ReadyRun& ready) const {
  if (ready.run.count == 1 || is_withdrawn(ready.run.first)) return 1;
  const uint32_t most = ready.run.count;
  if (ready.counter > 0 && !has_withdrawals()) return most;
  const Past past = past_of(ready, ready.run.first);
  uint32_t count = 1;
  while (count < most && past_of(ready, nth_of(ready.run, count)) == past &&
         !is_withdrawn(nth_of(ready.run, count)))
    ++count;
  return count;
}

void Lane::put_back(ReadyRun ready, bool store) {
  while (ready.run.count > 0) {
    ReadyRun part = ready.split(count_alike(ready));
    const Position& first = part.run.first;
    if (release_withdrawn(first)) continue;
    if (queue_.expiry) queue_.expiry->watch(*this, part.run);
    if (part.place == Place::fresh) {
      if (log->restore_fresh(first, static_cast<uint32_t>(part.body_bytes))) continue;
      part.place = Place::requeued;  // The cursor has passed it.
    }
    log->requeue(part.run, part.counter, store);
    // A counter must be on the disk before a client sees it (retry-spec 16).
    if (store && queue_.identity.durable) part.ticket = queue_.store.ticket();
    part.past = past_of(part, first);
    part.packed = false;
    // What Flow may hold back must not take the room of other due retries.
    if (part.place == Place::due && queue_.takes_turns()) part.order = ReadyRun::kByPosition;
    if (part.place == Place::paced) queue_.watch_disk();
    came_back_.add(part);
  }
}

void Lane::purge(PurgeRescue* rescue) {
  log->purge(rescue);
  came_back_.clear();
}

// -- Deliveries

void Lane::hand_out(const Head& head, bool peek) {
  const ReadyRun taken = take(head);
  const Position& position = head.fetched.position;
  if (taken.place == Place::due) {
    due_out_.set(taken.key(), taken.order);
    uncounted_due_out_ |= taken.counter == 0;
  }
  if (taken.place == Place::paced) {  // It has been delivered with this counter before.
    paced_out_.set(taken.key());
    if (allowance_ > 0U) --*allowance_;
    if (allowance_) paced_cursor_ = taken.end_key();
  } else if (peek) {
    note_no_delivery({position, 1}, head.counter);
  } else if (!head.at_cursor || head.counter > 0 || log->wants_notes_from(position)) {
    note_delivery(position, head.counter);
  }
}

[[gnu::flatten]] void Lane::hand_out(const ReadyRun& ready, uint32_t count, uint64_t body_bytes) {
  if (ready.place == Place::due) due_out_.set(ready.key(), ready.order, count);
  came_back_.take(ready.run.first, body_bytes, count);
  log->take_back(ready.run.first, count);
  note_delivery(ready.run.first, ready.counter, count);
}

void Lane::undo_delivery(const SettleRun& settled) {
  ReadyRun rest{.run = settled.run, .counter = settled.counter, .body_bytes = settled.body_bytes};
  while (rest.run.count > 0) {
    ReadyRun part = rest.split(may_be_due(rest.counter) || has_paced() ? 1 : rest.run.count);
    if (paced_out_.find(part.key())) {
      part.place = Place::paced;
      if (allowance_) ++*allowance_;
    } else {
      note_no_delivery(part.run, part.counter);
    }
    if (const auto order = due_out_.find(part.key())) {
      part.place = Place::due;
      part.order = *order;
    }
    put_back(part);
  }
  end_delivery(settled);
}

void Lane::forget_places(const SettleRun& settled) {
  if (!paced_out_.empty()) paced_out_.erase(position_key(settled.run.first), settled.run.count);
  if (!may_be_due(settled.counter)) return;
  due_out_.erase(position_key(settled.run.first), settled.run.count);
  if (due_out_.empty()) uncounted_due_out_ = false;
}

void Lane::unpark(const SettleRun& settled) {
  for (uint32_t i = 0; i < settled.run.count && may_be_due(settled.counter); ++i) {
    const Position position = nth_of(settled.run, i);
    if (due_out_.find(position_key(position))) log->requeue({position, 1}, settled.counter, true);
  }
}

void Lane::note_delivery(const Position& position, uint32_t counter, uint32_t count) const {
  if (counter > 0 && !queue_.counts_deliveries()) return;
  // Only a dead letter reveals which count was shown, so other queues save the extra write.
  log->note_delivery(position, counter,
                     counter == 0 || queue_.settings().dead_letter_exchange.has_value(), count);
}

/// A count that no delivery has noted needs no correction, which would erase the note of a first
/// delivery ahead of the cursor.
void Lane::note_no_delivery(const Run& run, uint32_t counter) const {
  if (counter == 0 || queue_.counts_deliveries()) log->note_no_delivery(run, counter);
}

uint32_t Lane::last_shown(const Position& position, uint32_t counter) const {
  if (!queue_.counts_deliveries() || counter == 0) return 0;
  const uint32_t shown = log->counter_was_shown(position) ? counter : counter - 1;
  return shown - spared(position, shown);
}

void Lane::allow_paced(std::optional<uint64_t> count) {
  allowance_ = count ? std::min(*count, came_back_.count(Place::paced)) : count;
  if (!count) paced_cursor_ = 0;
}

// -- Changes of the settings

void Lane::note_uncounted(const SettleRun& settled) {
  SparseMap& counted = counted_.get();
  const uint64_t first = position_key(settled.run.first);
  for (uint64_t key = first; key < first + settled.run.count; ++key) {
    if (!counted.find(key)) counted.set(key, settled.counter);
  }
}

uint32_t Lane::take_counted(const Position& position, uint32_t counter) {
  const auto counted = counted_.view().find(position_key(position));
  if (!counted) return counter;
  counted_.get().erase(position_key(position));
  counter = std::min(counter, static_cast<uint32_t>(*counted));
  log->note_free_return(position, counter);
  return counter;
}

void Lane::begin_counting() {
  const SparseMap& counted = counted_.view();
  counted.for_each([&](uint64_t key) {
    auto ready = came_back_.from(key);
    if (!ready || ready->key() != key) return;
    uint32_t count = 1;
    while (count < ready->run.count && counted.find(key + count) == counted.find(key)) ++count;
    ready = came_back_.take(ready->run.first, {}, count);
    for (uint32_t i = 0; i < count; ++i)
      ready->counter = take_counted(nth_of(ready->run, i), ready->counter);
    came_back_.add(*ready);
  });
}

void Lane::admit_all() {
  for (auto due = came_back_.first(Place::due); due;
       due = came_back_.first(Place::due, kAnyPast, {due->order, due->key() + 1}))
    log->note_admitted(due->run.first);
  due_out_.for_each([&](uint64_t key) { log->note_admitted(position_of(key)); });
}

void Lane::pack() {
  constexpr size_t kRunsWorthATurn = 64;
  if (came_back_.pack(queue_.store) >= kRunsWorthATurn) queue_.schedule_after_barrier();
}

void Lane::report_changes(bool on) {
  if (on == reports_changes()) return;
  changes_ = on ? std::make_unique<std::vector<Run>>() : nullptr;
  log->report_changes_to(changes_.get());
}

void Lane::clear_changes() {
  constexpr size_t kChangesKept = 4096;
  changes_->clear();
  if (changes_->capacity() > kChangesKept) changes_->shrink_to_fit();
}

// -- Withdrawn messages

void Lane::set_withdrawn(const Position& position, uint64_t reasons) {
  const bool live = log->live(position);
  if ((reasons & ~kErased) == 0 || !live) {
    if (!withdrawn_.empty()) withdrawn_.get().erase(position_key(position));
    if (live) settle({position, 1}, EndCause::withdrawn);
    return;
  }
  withdrawn_.get().set(position_key(position), reasons);
  if ((reasons & ~kErased) == kOut) JobLog(*log).store_end(position);
  if (changes_) changes_->push_back({position, 1});
}

void Lane::mark_erased(const Position& position) {
  if (const uint64_t reasons = withdrawal_of(position))
    withdrawn_.get().set(position_key(position), reasons | kErased);
}

bool Lane::release_withdrawn(const Position& position, uint64_t reason) {
  const uint64_t reasons = withdrawal_of(position);
  if (reasons != 0) set_withdrawn(position, reasons & ~reason);
  return reasons != 0;
}

void Lane::forget_settled_withdrawals() {
  withdrawn_.view().for_each([this](uint64_t key) {
    if (!log->live(position_of(key))) withdrawn_.get().erase(key);
  });
}

}  // namespace tarry
