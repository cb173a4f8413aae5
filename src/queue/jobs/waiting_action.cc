#include "queue/jobs/waiting_action.h"

#include <algorithm>
#include <utility>

#include "queue/failures/attempt_history.h"
#include "queue/jobs/waiting_listing.h"
#include "tarrymq/retry/policy.h"

namespace tarry {
namespace {

constexpr size_t kScanCount = 1024, kFilteredScanCount = 8192;
// They are taken out of the companion together, which costs a pass over its heap.
constexpr size_t kActsPerTurn = 4096;
constexpr uint64_t kReadBytesPerTurn = 1 << 20;
// An action may have this much on its way to other queues.
constexpr size_t kActMovingMax = 1024;
constexpr uint64_t kActMovingBytesMax = 4 << 20;

}  // namespace

void retime_waiting(const QueueParts& parts) {
  if (!parts.waiting.begin_retiming()) return;
  const auto done = [parts](const WaitingOutcome&) {
    if (parts.waiting.end_retiming() && !parts.queue.gone()) retime_waiting(parts);
  };
  parts.jobs.start(std::make_shared<WaitingAction>(parts, WaitingOrder{WaitingAct::retime}, done));
}

void tidy_waiting(const QueueParts& parts) {
  if (!parts.waiting.begin_tidying()) return;
  const auto done = [&waiting = parts.waiting](const WaitingOutcome&) { waiting.end_tidying(); };
  parts.jobs.start(std::make_shared<WaitingAction>(parts, WaitingOrder{WaitingAct::tidy}, done));
}

WaitingAction::WaitingAction(const QueueParts& parts, WaitingOrder order,
                             std::function<void(WaitingOutcome)> done)
    : QueueJob(parts.queue, parts.lanes),
      parts_(parts),
      order_(std::move(order)),
      done_(std::move(done)) {
  queue_.refresh_time();
  asked_ms_ = queue_.now_ceil_ms();
  if (!order_.filter) return;
  by_place_ = *order_.filter;
  for (MessageId& id : by_place_.ids) id.queue = queue_.id.value;
  std::ranges::sort(by_place_.ids);
  if (!matcher_.emplace(parts_, by_place_).entry_decides()) sieve_.emplace(parts_, *matcher_);
}

bool WaitingAction::step() {
  if (advance()) return true;
  // The queue's own jobs have no caller, and must finish however long it takes.
  if (order_.act == WaitingAct::retime || order_.act == WaitingAct::tidy) return false;
  outcome_.error = stalled_by_disk();
  if (!outcome_.error) return false;
  const uint64_t applied = outcome_.affected + moving_.size();
  outcome_.error->text += applied == 0 ? "; no message was changed"
                                       : "; the action was applied to " + std::to_string(applied) +
                                             " message(s), which a crash may undo";
  finish();
  return true;
}

bool WaitingAction::advance() {
  for (;;) {
    switch (state_) {
      case State::start:
        if (!earlier_ones_are_parked()) return false;
        if (!start()) {
          finish();
          return true;
        }
        break;
      case State::first_barrier:
        if (!durable_) {
          // On a full disk the barrier may need the room that the drop is about to make.
          if (early_pass_ || !drops_all() || !queue_.disk_refuses()) return false;
          early_pass_ = true;
        }
        from_ = {};
        if (!companion()) {
          state_ = State::moves;
          break;
        }
        companion()->look_at_gate();
        last_sequence_ = companion()->last_sequence();
        state_ = sieve_ ? State::sieve : State::scan;
        break;
      case State::sieve:
        if (sieve_->advance()) {
          state_ = State::scan;
        } else if (sieve_->has_moved()) {
          note_progress();
        }
        if (state_ == State::sieve) return false;
        break;
      case State::scan:
        if (!drops_all() && parts_.jobs.companion_is_being_emptied()) return false;
        if (!scan()) state_ = State::moves;
        break;
      case State::scanning:
        return false;
      case State::match:
        if (!match_some()) return false;
        if (parts_.jobs.all().size() == 1) break;
        again();  // The other jobs get their turn to scan.
        return false;
      case State::moves:
        if (!moving_.empty()) return false;
        if (early_pass_ && !std::exchange(second_pass_, true)) {
          state_ = State::first_barrier;
          break;
        }
        if (redelivered_ms_ > 0) parts_.waiting.drain();
        state_ = State::last_barrier;
        wait_for_barrier();
        break;
      case State::last_barrier:
        if (!durable_ || !redelivered_ones_are_back()) return false;
        finish();
        return true;
      case State::done:
        return true;
    }
  }
}

/// A message can count as waiting before it is in the companion, if its record must be read first.
bool WaitingAction::earlier_ones_are_parked() {
  if (parts_.retries.has_undecided_from(asked_ms_)) return false;
  Lane* lane = queue_.serves_delayed_exchange() ? lanes_.find(0) : nullptr;
  if (!lane || lane->log->fresh_count() == 0) return true;
  Fetched next;
  const Fetch fetch = lane->log->peek(next);
  return fetch == Fetch::none || (fetch == Fetch::ok && next.record.published_ms > asked_ms_);
}

/// The answer does not wait for messages for which consumers have to make room first.
bool WaitingAction::redelivered_ones_are_back() const {
  return redelivered_ms_ == 0 || parts_.waiting.wait_for_consumers() ||
         companion()->next_due_ms().value_or(UINT64_MAX) > redelivered_ms_;
}

bool WaitingAction::start() {
  if (order_.act == WaitingAct::dead_letter && !queue_.has_dead_letter_exchange()) {
    outcome_.error = PeerError::precondition_failed(
        queue_.label(" has no dead-letter exchange; give it a dead-letter queue with "
                     "tarrymqctl protect, or erase the messages"));
    return false;
  }
  state_ = State::first_barrier;
  if (companion()) companion()->look_at_gate();
  durable_ = parts_.waiting.gated_count() == 0;
  if (!durable_) wait_for_barrier();
  return true;
}

/// Starts the next scan. Returns false if nothing is left to look for.
bool WaitingAction::scan() {
  if (!companion() || !whole_ || (sieve_ && sieve_->left() == 0) || room() == 0) return false;
  state_ = State::scanning;
  companion()->scan(
      from_, 0, order_.filter ? kFilteredScanCount : kScanCount,
      [this, alive = weak_from_this()](std::vector<DueFound> found, bool whole) {
        if (alive.expired()) return;
        found_ = std::move(found);
        whole_ = whole_ && whole;
        next_ = 0;
        state_ = found_.empty() ? State::moves : State::match;
        if (!found_.empty()) {
          from_ = found_.back().key();
          ++from_.sequence;
        }
        again();
      },
      sieve_ ? sieve_->choice() : nullptr);
  return true;
}

bool WaitingAction::wanted(const DueFound& found) {
  if (found.sequence > last_sequence_) return false;
  const DueEntry& entry = found.entry;
  if (order_.act == WaitingAct::tidy) return parts_.waiting.is_stale(entry);
  if (order_.act == WaitingAct::retime) {
    const Lane* lane = lanes_.find(entry.lane);
    return kind_of(entry) == DueKind::expire_waiting || parts_.waiting.is_off_clock(entry) ||
           (lane && parts_.expiry.applies_to(*lane));
  }
  if (!is_selected(entry)) return false;
  const bool is_spared = order_.act == WaitingAct::redeliver &&
                         is_spared_by_retry(order_.filter ? &*order_.filter : nullptr, entry);
  if (is_spared && !parts_.waiting.is_stale(entry)) ++outcome_.spared.halted;
  return !is_spared;
}

bool WaitingAction::is_selected(const DueEntry& entry) const {
  // "Retry all" must not send next month's reminders (job-spec 7).
  if (entry.planned && !order_.purges && !(sieve_ && by_place_.names(MessageState::planned)))
    return false;
  if (!order_.filter) return true;
  const auto has_id = [&](uint64_t first_number) {
    return id_matches(*order_.filter, QueueId{first_number}, entry.lane, entry.position);
  };
  return (!sieve_ || sieve_->has(entry)) && entry_matches(by_place_, entry) &&
         (has_id(queue_.id.value) || has_id(entry.due_ms));
}

bool WaitingAction::may_expire() const {
  return std::ranges::any_of(lanes_.all(),
                             [this](const Lane* lane) { return parts_.expiry.applies_to(*lane); });
}

Fetch WaitingAction::read(Lane& lane, const Position& position, Read& out) const {
  if (order_.act == WaitingAct::dead_letter &&
      read_attempts(lane, position, out.attempts) == Fetch::pending)
    return Fetch::pending;
  return lane.log->read(position, out);
}

bool WaitingAction::keeps_its_time(const DueEntry& entry, const Read& read) const {
  const DueEntry retimed = parts_.waiting.retimed(entry, read.record);
  return retimed.due_ms == entry.due_ms && retimed.kind == entry.kind &&
         retimed.delay_ms == entry.delay_ms;
}

/// Works through the result of the scan. Returns false if it has to wait.
bool WaitingAction::match_some() {
  if (order_.act == WaitingAct::dead_letter && !queue_.settings().dead_letter_exchange) {
    outcome_.reason = "the dead-letter exchange was removed while the action ran";
    state_ = State::moves;
    return true;
  }
  if (!(order_.act == WaitingAct::dead_letter ? parts_.work.may_send() : parts_.work.may_step()))
    return false;
  const size_t first = next_;
  std::vector<DueFound> group;
  std::vector<Read> fetched;
  uint64_t read_bytes = 0;
  const bool reads = needs_record();
  bool waits = false;
  for (; next_ < found_.size() && !waits && group.size() < room(); ++next_) {
    const DueFound& found = found_[next_];
    if (!wanted(found)) continue;
    Lane* lane = lanes_.find(found.entry.lane);
    Read one;
    if (reads && lane) {
      if (moving_.size() + group.size() >= kActMovingMax || moving_bytes_ >= kActMovingBytesMax) {
        waits = true;  // move_done() asks for the next step.
        break;
      }
      const Fetch fetch = read(*lane, found.entry.position, one);
      if (fetch == Fetch::pending) {
        outdated_ = outdated_ || !lane->log->read_failure().empty();
        waits = true;
        break;
      }
      if (std::exchange(outdated_, false)) {
        // Entries may have left the companion during the failure, so scan again from here.
        from_ = found.key();
        break;
      }
      if (fetch == Fetch::none) continue;
      if (one.has_error) one.error = lane->log->park_error(found.entry.position);
      read_bytes += one.record.body.size() + one.record.header.size() + one.error.size();
      if (order_.act == WaitingAct::retime && keeps_its_time(found.entry, one)) {
        if (read_bytes < kReadBytesPerTurn) continue;
        ++next_;
        again();
        waits = true;
        break;
      }
    }
    group.push_back(found);
    if (reads) fetched.push_back(std::move(one));
    if (group.size() == kActsPerTurn || read_bytes >= kReadBytesPerTurn) {
      ++next_;
      again();
      waits = true;
      break;
    }
  }
  treat(group, fetched);
  parts_.work.count_steps(next_ - first, read_bytes);
  if (waits) return false;
  state_ = State::scan;
  return true;
}

/// Takes the group out of the companion and does what was ordered, within this turn.
void WaitingAction::treat(std::span<DueFound> taken, const std::vector<Read>& fetched) {
  if (taken.empty()) return;
  companion()->erase(taken);
  for (size_t i = 0; i < taken.size(); ++i) {
    const DueFound& found = taken[i];
    const DueEntry& entry = found.entry;
    if (sieve_) sieve_->take(entry);
    Lane* lane = found.gone ? nullptr : parts_.waiting.lane_of_taken(entry);
    if (!lane) continue;
    switch (order_.act) {
      case WaitingAct::redeliver:
        redeliver(*lane, found);
        break;
      case WaitingAct::postpone:
        postpone(*lane, entry, fetched.empty() ? UINT64_MAX : queue_.expires_ms(fetched[i]));
        break;
      case WaitingAct::dead_letter:
        dead_letter(*lane, found, fetched[i]);
        break;
      case WaitingAct::drop:
      case WaitingAct::erase:
        drop(*lane, entry);
        break;
      case WaitingAct::retime:
        parts_.waiting.park_retimed(*lane, parts_.waiting.retimed(entry, fetched[i].record));
        break;
      case WaitingAct::tidy:
        break;
    }
  }
}

void WaitingAction::drop(Lane& lane, const DueEntry& entry) {
  constexpr uint64_t kUsualHeaderBytes = 256;
  const bool is_first = outcome_.affected++ == 0;
  lane.log->take_back(entry.position);
  if (!order_.to_trash) return parts_.dead_letters.end(lane, {entry.position, 1}, EndCause::erased);
  if (is_first) {
    trash_room_bytes_ = parts_.dead_letters.room_in_trash(TrashKind::discarded);
    outcome_.removed_ms = order_.removed_ms != 0 ? order_.removed_ms : parts_.queue.now_ms();
  }
  if (const uint64_t bytes = entry.body_bytes + kUsualHeaderBytes; bytes <= trash_room_bytes_) {
    ++outcome_.kept;
    trash_room_bytes_ -= bytes;
  }
  parts_.dead_letters.purge_run(lane, {entry.position, 1}, outcome_.removed_ms);
}

/// The message is parked again with a due time of now. A crash then cannot undo the action, and a
/// full queue treats the message like any other due retry.
void WaitingAction::redeliver(Lane& lane, const DueFound& found) {
  DueEntry entry = found.entry;
  if (order_.reset_budget) entry.counter = 0;
  if (order_.rate) {
    if (outcome_.affected == 0) paced_from_ms_ = queue_.now_ms();
    const double wait_ms = static_cast<double>(outcome_.affected) * 1000 / *order_.rate;
    const auto turn_ms =
        paced_from_ms_ + static_cast<uint64_t>(std::min(wait_ms, double{kDelayMsMax}));
    const bool expires = kind_of(entry) == DueKind::expire_waiting;
    return park_until(lane, entry, std::min(turn_ms, entry.retry_due_ms),
                      expires ? entry.due_ms : UINT64_MAX);
  }
  redelivered_ms_ = queue_.now_ms();
  if (entry.planned) entry.delay_ms = ClockWatch::kNoMark;
  set_wait(entry, redelivered_ms_);
  log_due_time(lane, entry);
  parts_.waiting.park_at_once(entry);
  ++outcome_.affected;
}

void WaitingAction::postpone(Lane& lane, DueEntry entry, uint64_t expires_ms) {
  parts_.waiting.note_expiry(expires_ms);
  park_until(lane, entry, std::max(entry.retry_due_ms, asked_ms_ + order_.delay_ms), expires_ms);
}

/// The delay changes too, because it tells when the message has failed.
void WaitingAction::park_until(Lane& lane, DueEntry& entry, uint64_t due_ms, uint64_t expires_ms) {
  if (entry.planned) {
    if (due_ms != entry.retry_due_ms) entry.delay_ms = ClockWatch::kNoMark;
  } else if (due_ms < kHaltedMs) {
    const uint64_t delay_ms = due_ms - std::min(due_ms, delay_start_ms(entry));
    entry.delay_ms = static_cast<uint32_t>(std::clamp<uint64_t>(delay_ms, 1, kDelayMsMax));
  }
  set_wait(entry, due_ms, expires_ms);
  log_due_time(lane, entry);
  parts_.waiting.park_at_once(entry);
  ++outcome_.affected;
}

void WaitingAction::dead_letter(Lane& lane, const DueFound& found, const Read& read) {
  const DueEntry& entry = found.entry;
  const Position& position = entry.position;
  lane.log->take_back(position);
  OutgoingLetter out =
      make_dead_letter(queue_, read.record, DeathReason::rejected,
                       lane.last_shown(position, entry.counter), read.error, read.attempts);
  out.letter.errand = Errand::move;
  out.letter.origin = {queue_.id, entry.lane, position.segment, position.ordinal};
  out.letter.origin.birthmark = birthmark_of(read.record, queue_.id, entry.lane, position);
  const uint64_t token = parts_.jobs.begin_move(shared_from_this(), entry.lane, position);
  moving_[token] = entry;
  moving_bytes_ += entry.body_bytes;
  out.send(queue_, token);
}

void WaitingAction::move_done(uint64_t token, DeadLetterResult result) {
  auto it = moving_.find(token);
  if (it == moving_.end()) return;
  const DueEntry entry = it->second;
  moving_.erase(it);
  moving_bytes_ -= entry.body_bytes;
  if (result == DeadLetterResult::stored) {
    ++outcome_.affected;
    queue_.counts.add(Figure::dead_lettered, DeathReason::rejected);
    parts_.jobs.drop_source(token, entry.lane, entry.position);
    return again();
  }
  if (result == DeadLetterResult::no_room) {
    // Some targets may have their copy already, so the message must not be retried here as well.
    const uint32_t shown = lanes_.at(entry.lane).last_shown(entry.position, entry.counter);
    parts_.dead_letters.hold_for_disk({entry.lane, entry.position, DeathReason::rejected, shown});
    ++outcome_.affected;
    outcome_.reason =
        "the disk is full or writes to it fail; the dead letters are held until it recovers";
    return again();
  }
  // The operator did not ask to lose the message, so it goes on waiting. The log still says so.
  ++outcome_.failed;
  outcome_.reason = dead_letter_failure(result);
  if (lanes_.at(entry.lane).release_withdrawn(entry.position)) return again();
  lanes_.at(entry.lane).log->requeue({entry.position, 1}, entry.counter, false);
  parts_.waiting.park_at_once(entry);
  again();
}

void WaitingAction::finish() {
  state_ = State::done;
  if (matcher_) outcome_.spared.large_bodies = matcher_->large_bodies();
  if (!whole_ && !outcome_.error) {
    outcome_.reason = unreadable_waiting_error().text;
  }
  done_(std::move(outcome_));
}

void WaitingAction::queue_gone() {
  outcome_.error = queue_.gone_error();
  done_(std::move(outcome_));
}

}  // namespace tarry
