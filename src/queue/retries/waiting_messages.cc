#include "queue/retries/waiting_messages.h"

#include <algorithm>
#include <array>

#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/amqp/delay.h"
#include "tarrymq/retry/policy.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/throttled_log.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

// This many due messages need no budget, so a queue with few retries is on time on a busy shard.
constexpr size_t kFreeDrainCount = 16;
// Due retries beyond these limits stay in the companion, which bounds their memory. Packed ones
// do not count, so a group that is held back takes no room from the others.
constexpr size_t kReturnsMax = size_t{64} << 10, kReturnsMin = 128;
constexpr uint64_t kReadAgainMs = 10;
constexpr uint64_t kPostponedPerSecondMax = 32 << 10;
// A full queue postpones a planned job by this much, and shortens no other delay below it.
constexpr uint32_t kPostponementMs = 1000;

/// An operator or a consumer may have asked for an hour, which a full queue must not repeat.
uint64_t postponement_ms(const QueueContext& queue, const DueEntry& entry) {
  if (entry.planned) return kPostponementMs;
  const auto& settings = queue.settings();
  const uint64_t usual_ms =
      settings.retry_enabled ? retry_delay_ms(settings.retry, std::max(entry.counter, 1U)) : 0;
  return std::clamp<uint64_t>(entry.delay_ms, 1, std::max<uint64_t>(usual_ms, kPostponementMs));
}

DueEntry recovered_entry(const RecoveredPark& park, uint8_t lane, uint64_t queue_ttl_ms) {
  DueEntry entry{.position = park.position,
                 .counter = park.counter,
                 .delay_ms = park.delay_ms,
                 .body_bytes = park.body_bytes,
                 .lane = lane,
                 .planned = park.rejected_ms == kNeverRejectedMs};
  set_wait(entry, park.due_ms, park.expires_ms(queue_ttl_ms));
  return entry;
}

[[gnu::cold]] void warn_of_early_expiry(const QueueContext& queue) {
  thread_local ThrottledLog log("queue");
  log.warn(queue.label() +
               " has a planned job that expires before it is due, and so goes to the "
               "dead-letter exchange; raise the TTL or remove it, unless this is a wait queue",
           queue.identity.vhost);
}

}  // namespace

void describe_record(const QueueContext& queue, ParkEvent& event, const RecordView& record,
                     uint64_t expires_ms) {
  event.no_ttl = record.ttl_ms == kNoTtl;
  event.published_ms = expires_ms == UINT64_MAX ? record.published_ms : queue.ttl_start_ms(record);
  event.ttl_ms = record.ttl_ms;
  event.body_bytes = static_cast<uint32_t>(record.body.size());
}

void log_due_time(Lane& lane, DueEntry& entry) {
  ParkEvent event{entry.retry_due_ms, delay_start_ms(entry), entry.counter, entry.delay_ms, {}};
  event.no_ttl = !lane.own_ttl_seen;
  lane.log->park(entry.position, event);
  set_postponed(entry, false);
}

uint64_t WaitingMessages::owed_since_ms() const {
  const uint64_t next_due_ms = companion_ ? companion_->next_due_ms().value_or(0) : 0;
  return next_due_ms == 0 || wait_for_consumers() ? 0 : std::max(next_due_ms, room_since_ms_);
}

/// Neither a start nor a new retry type pushes out messages for the waiting ones that it finds.
/// Their excess only shrinks.
Length WaitingMessages::without_found_excess() {
  const Length all = limited();
  const Length excess = excess_of(queue_.settings(), all + length_of(lanes_));
  found_excess_ = {std::min({found_excess_.count, excess.count, all.count}),
                   std::min({found_excess_.body_bytes, excess.body_bytes, all.body_bytes})};
  return {all.count - found_excess_.count, all.body_bytes - found_excess_.body_bytes};
}

Companion& WaitingMessages::made_companion() {
  if (companion_) return *companion_;
  const bool durable = queue_.identity.durable;
  CompanionGate gate =
      durable ? gate_of(queue_.store)
              : CompanionGate{[](Ticket) { return true; },
                              [this](Task task) { queue_.shard.post(std::move(task)); }};
  companion_ = std::make_unique<Companion>(queue_.store.store().due(), queue_.shard,
                                           std::move(gate), [this] { drain(); });
  // A turn publishes the figures.
  companion_->on_next_due_corrected([this] { queue_.schedule(); });
  if (durable) {
    companion_->set_cold_keeper([this](uint8_t lane, uint32_t segment, auto entries) {
      return make_cold(lane, segment, entries);
    });
  }
  return *companion_;
}

void WaitingMessages::park(const DueEntry& entry, uint32_t count) {
  if (!queue_.identity.durable) return made_companion().park_at_once(entry, count);
  made_companion().park(entry, queue_.store.ticket(), count);
}

void WaitingMessages::park_delayed_messages() {
  // The log keeps the records that it has lent until the end of the turn.
  constexpr size_t kCountPerTurn = 4096;
  constexpr uint64_t kBytesPerTurn = uint64_t{4} << 20;
  Lane* lane = lanes_.find(0);
  if (!lane) return;
  uint64_t bytes = 0;
  for (size_t n = 0; lane->log->fresh_count() > 0; ++n) {
    if (n == kCountPerTurn || bytes > kBytesPerTurn) return queue_.schedule();
    Fetched fetched;
    if (lane->log->peek(fetched) != Fetch::ok) return;  // The log asks for a turn after the read.
    lane->log->take();
    const RecordView& record = fetched.record;
    bytes += record.header.size() + record.body.size();
    const auto properties = PropertiesView::parse(record.header);
    const uint64_t delay_ms = properties ? delay_of(*properties).ms : 0;
    DueEntry entry{
        .position = fetched.position,
        .delay_ms = static_cast<uint32_t>(std::min<uint64_t>(delay_ms, UINT32_MAX)),
        .body_bytes = static_cast<uint32_t>(std::min<size_t>(record.body.size(), UINT32_MAX)),
        .lane = lane->number};
    set_wait(entry, delayed_until(record.published_ms, delay_ms));
    lane->log->park(entry.position, {entry.due_ms, record.published_ms, 0, entry.delay_ms, {}});
    park_at_once(entry);
  }
}

void WaitingMessages::purge() {
  if (companion_) companion_->clear();
  moving_.clear();
  admitted_ = {};
}

void WaitingMessages::close() {
  purge();
  companion_.reset();
  clock_.keep_watching(false);
  rest_timer_.cancel();
  report_returns(0);
}

// -- Planned messages

void WaitingMessages::plan_appended(Lane& lane, const Position& position, const RecordParts& parts,
                                    const DueTime& due) {
  RecordView record;
  record.published_ms = parts.published_ms;
  record.ttl_ms = parts.ttl_ms;
  record.header = parts.header;
  record.body = parts.body;
  lane.take(position, parts.body.size());
  plan(lane, position, record, parts.counter, due);
}

WaitingMessages::Timing WaitingMessages::plan_if_early(Lane& lane, Head& head) {
  const Fetched& fetched = head.fetched;
  if (FailureLog(*lane.log).has_waited(fetched.position)) return Timing::due;
  const DueTime due = due_time_of(queue_, fetched.record.header);
  if (!due.holds_back(queue_.now_ms())) return Timing::due;
  // Consumers must get past it to free a full disk, but its event then stays in memory.
  if (queue_.disk_refuses() && process_memory.reached(MemoryLevel::shedding)) {
    queue_.watch_disk();
    return Timing::blocked;
  }
  if (!work_.may_step()) return Timing::blocked;
  work_.count_step(fetched.record);
  lane.take(head);
  if (head.redelivered && head.counter == 0) lane.log->note_free_return(fetched.position, 0);
  plan(lane, fetched.position, fetched.record, head.counter, due);
  return Timing::planned;
}

uint32_t WaitingMessages::mark_of(const DueTime& due) {
  return due.clock_ahead_ms ? clock_.mark_for(*due.clock_ahead_ms) : ClockWatch::kNoMark;
}

void WaitingMessages::plan(Lane& lane, const Position& position, const RecordView& record,
                           uint32_t counter, const DueTime& due) {
  if (!due.error.empty()) return halt(lane, position, record, counter, due.error);
  ParkEvent event{due.ms, kNeverRejectedMs, counter, mark_of(due), {}};
  const uint64_t expires_ms = queue_.expires_ms(record, position.segment);
  describe_record(queue_, event, record, expires_ms);
  event.entry_body_bytes = event.body_bytes;
  if (counter == 0) lane.log->note_no_delivery({position, 1}, 0);
  lane.log->park(position, event);
  DueEntry entry{.position = position,
                 .counter = counter,
                 .delay_ms = event.delay_ms,
                 .body_bytes = event.body_bytes,
                 .lane = lane.number,
                 .stored = queue_.identity.durable && !expiry_.applies_to(lane) &&
                           !lanes_.may_hold_transient(),
                 .planned = true};
  if (expires_ms < due.ms && queue_.expires_onward()) warn_of_early_expiry(queue_);
  set_wait(entry, due.ms, expires_ms);
  note_expiry(expires_ms);
  has_planned_ = true;
  park(entry);
}

/// Any time that the queue chose could be too early, so the message waits for an operator.
[[gnu::cold]] void WaitingMessages::halt(Lane& lane, const Position& position,
                                         const RecordView& record, uint32_t counter,
                                         std::string_view error) {
  const uint64_t now_ms = queue_.now_ceil_ms();
  const uint64_t expires_ms = queue_.expires_ms(record, position.segment);
  ParkEvent event{due_after(now_ms, kHaltedMs), now_ms, counter, 0, error};
  describe_record(queue_, event, record, expires_ms);
  event.entry_body_bytes = event.body_bytes;
  lane.log->park(position, event);
  DueEntry entry{.position = position,
                 .counter = counter,
                 .body_bytes = event.body_bytes,
                 .lane = lane.number};
  set_wait(entry, event.due_ms, expires_ms);
  note_expiry(expires_ms);
  park(entry);
  thread_local ThrottledLog log("queue");
  log.warn(queue_.label(" has halted a job, because it cannot read its due time; tarrymqctl "
                        "list_messages --halted shows the value"),
           queue_.identity.vhost);
}

// -- Draining

void WaitingMessages::drain() {
  queue_.refresh_time();
  if (planned_count() > 0) clock_.read_clock();
  if (std::exchange(resting_, false)) {
    room_since_ms_ = queue_.now_ms();
    companion_->resume();
  }
  if (queue_.now_ms() >= second_ends_ms_) {
    second_ends_ms_ = queue_.now_ms() + 1000;
    postponed_count_ = 0;
  }
  if (first_expiry_ms_ != UINT64_MAX) end_lap();
  std::array<DueEntry, 128> due;
  for (size_t wanted = kFreeDrainCount;; wanted = due.size()) {
    if (const bool full = lanes_.unpacked_returns() >= returns_max(); full || !others_keep_up()) {
      companion_->pause();
      waits_for_room_ = true;
      returns_full_ = full;
      break;
    }
    if (wanted > kFreeDrainCount && !work_.may_step()) {
      companion_->pause();
      waits_for_budget_ = true;
      break;
    }
    const size_t count = companion_->drain(queue_.now_ms(), std::span(due).first(wanted));
    const uint32_t postponed_before = postponed_count_;
    for (uint32_t i = 0, alike = 0; i < count; i += alike) {
      alike = count_alike(std::span(due).subspan(i, count - i));
      end_wait(due[i], alike);
    }
    if (wanted > kFreeDrainCount) work_.count_steps(count);
    if (postponed_count_ > postponed_before && may_rest()) {
      companion_->pause();
      resting_ = true;
      break;
    }
    if (count < wanted) break;
  }
  report_returns(lanes_.unpacked_returns());
  queue_.schedule();
}

void WaitingMessages::resume() {
  clock_.keep_watching(planned_count() > 0);
  // No delivery moves the cursor of a lane whose messages are all planned.
  if (has_planned_ || has_due_times(queue_)) {
    for (Lane* lane : lanes_.all()) lane->log->advance_cursor();
  }
  report_returns(lanes_.unpacked_returns());
  if (work_.is_served() && std::exchange(waits_for_budget_, false)) {
    companion_->resume();
    drain();
  }
  if (resting_ && !may_rest()) drain();
  if (!waits_for_room_ || lanes_.unpacked_returns() >= returns_max() / 2) return;
  if (!others_keep_up()) return;
  waits_for_room_ = false;
  // The time in which consumers left no room does not count as the broker's lag (retry-spec 40).
  if (std::exchange(returns_full_, false)) room_since_ms_ = queue_.now_ms();
  companion_->resume();
}

/// Returns false while draining has to wait for another part of the queue.
bool WaitingMessages::others_keep_up() const {
  constexpr size_t kUncheckedMax = 16 << 10;  // No other limit bounds the checks of packed retries.
  return dead_letters_.has_room() && !jobs_.companion_is_being_emptied() &&
         (!queue_.has_groups() || expiry_.unchecked_count() < kUncheckedMax);
}

/// The queues of a shard share one limit, but each may always hold a few returns.
size_t WaitingMessages::returns_max() const {
  const uint64_t shard_max = process_memory.sizes.due_retry_bytes / CameBack::kRunBytes;
  const uint64_t others = queue_.home.impl().returns_count - returns_reported_;
  const size_t least = std::clamp<size_t>(shard_max, 2, kReturnsMin);
  return std::clamp<size_t>(shard_max - std::min(shard_max, others), least, kReturnsMax);
}

void WaitingMessages::report_returns(size_t count) {
  uint64_t& shard_count = queue_.home.impl().returns_count;
  shard_count -= std::exchange(returns_reported_, count);
  shard_count += count;
}

Lane* WaitingMessages::lane_of_taken(const DueEntry& entry) {
  if (!moving_.empty() && moving_.get().erase(message_id(entry.lane, entry.position)) > 0)
    return nullptr;
  Lane* lane = lanes_.find_live(entry.lane, entry.position);
  if (!lane) companion_->forget_stale(entry);
  return lane;
}

/// Returns how many entries at the front are neighbours that simply return together, or else 1.
uint32_t WaitingMessages::count_alike(std::span<const DueEntry> due) const {
  const DueEntry& first = due.front();
  Lane* lane = lanes_.find(first.lane);
  if (due.size() == 1 || due[1].position.ordinal != first.position.ordinal + 1 || !lane ||
      lane->has_withdrawals() || !moving_.empty() || queue_.serves_delayed_exchange() ||
      refuses_when_full(queue_.settings()) || expiry_.applies_to(*lane))
    return 1;
  uint32_t count = 0;
  for (const DueEntry& one : due) {
    if (position_key(one.position) != position_key(first.position) + count ||
        one.lane != first.lane || kind_of(one) != DueKind::retry || one.postponed || one.planned ||
        one.retry_due_ms != first.retry_due_ms || one.counter != first.counter ||
        one.body_bytes != first.body_bytes || !lane->log->live(one.position))
      break;
    ++count;
  }
  return std::max(count, 1U);
}

void WaitingMessages::end_wait(DueEntry entry, uint32_t count) {
  Lane* lane = lane_of_taken(entry);
  if (!lane) return;
  if (queue_.serves_delayed_exchange()) {
    lane->log->take_back(entry.position);
    return dead_letters_.end(*lane, {entry.position, 1}, EndCause::delay_over);
  }
  // A start knows when a TTL begins only if the park event says so.
  const bool may_expire_later =
      has_recovered_ && kind_of(entry) == DueKind::expire_waiting && queue_.ttl_starts_when_due();
  if ((retiming_ || may_expire_later || is_off_clock(entry)) && !retime_due_entry(*lane, entry))
      [[unlikely]]
    return;
  if (kind_of(entry) == DueKind::expire_waiting) return expire(*lane, entry);
  // A queue that is full of a retry's successors would stand still for ever (flow-spec 39).
  const bool refuses = refuses_when_full(queue_.settings()) && !queue_.has_groups();
  if (refuses && !admit(*lane, entry)) return postpone(*lane, entry);
  // The due time is the retry's place in the queue, which a restart has to keep.
  if (entry.postponed && !queue_.disk_refuses()) log_due_time(*lane, entry);
  // The queue may have lost its groups by the next start.
  if (refuses_when_full(queue_.settings())) lane->log->note_admitted(entry.position);
  FailureLog(*lane->log).note_due(entry.position, count);
  lane->put_back({.run = {entry.position, count},
                  .counter = entry.counter,
                  .place = Place::due,
                  .body_bytes = uint64_t{count} * entry.body_bytes,
                  .order = entry.retry_due_ms});
  if (entry.planned) return;
  const uint64_t owed_ms = std::min(queue_.now_ms(), std::max(entry.retry_due_ms, room_since_ms_));
  queue_.counts.add(Figure::retries_redelivered, count);
  queue_.counts.observe(Figure::retry_lag, queue_.now_ms() - owed_ms, count);
}

/// A start finds due retries parked again, so the log notes those that were let in. They keep their
/// room, although postponed retries come before them with the due times that the log has.
bool WaitingMessages::admit(Lane& lane, const DueEntry& entry) {
  if (entry.due_ms > admitted_.last_due_ms) admitted_ = {};  // The rest has left in another way.
  if (!lane.log->was_admitted(entry.position)) return !is_full_for(entry.body_bytes, admitted_);
  admitted_.count -= std::min<uint64_t>(admitted_.count, 1);
  admitted_.body_bytes -= std::min<uint64_t>(admitted_.body_bytes, entry.body_bytes);
  return true;
}

bool WaitingMessages::is_full_for(uint64_t body_bytes, Admitted besides) const {
  // A feed would take all room for as long as its stream has a backlog.
  return refuses_when_full(queue_.settings()) && !queue_.settings().limits_waiting &&
         queue_.settings().overflow != Overflow::hold_feed &&
         lanes_.unpaced() + besides.count > 0 &&
         would_overflow(queue_.settings(), lanes_,
                        {1 + besides.count, body_bytes + besides.body_bytes});
}

/// Postponing a large backlog over and over would take a core, and its entries would circle through
/// the index on the disk. They stay due instead, until there is room or one of them may expire
/// (retry-spec 25). If this returns true, a turn follows when it may no longer be.
bool WaitingMessages::may_rest() {
  if (admitted_.count > 0 || queue_.has_groups() || !is_full_for(postponed_bytes_, {}))
    return false;
  if (expiry_.unchecked_count() >= kPostponedPerSecondMax) return true;
  const uint64_t until_ms =
      std::max(count() > kPostponedPerSecondMax ? first_expiry_ms_ : 0,
               postponed_count_ >= kPostponedPerSecondMax ? second_ends_ms_ : 0);
  if (until_ms <= queue_.now_ms()) return false;
  if (until_ms != UINT64_MAX) queue_.schedule_at(rest_timer_, until_ms);
  return true;
}

/// The message that was to expire first may have left long ago. A lap ends when all entries that
/// waited at its beginning have been drained, so only those that were parked during it are left.
void WaitingMessages::end_lap() {
  if (companion_->next_due_ms().value_or(UINT64_MAX) <= lap_ends_ms_) return;
  // A job may hold entries that it puts back.
  if (!jobs_.all().empty() || expiry_.unchecked_count() > 0) return;
  note_expiry(expiry_.take_first_postponed_expiry_ms());
  first_expiry_ms_ = std::exchange(lap_expiry_ms_, UINT64_MAX);
  lap_ends_ms_ = companion_->last_due_ms().value_or(0);
}

void WaitingMessages::expire(Lane& lane, const DueEntry& entry) {
  lane.log->take_back(entry.position);
  if (entry.planned && !queue_.expires_onward())
    return dead_letters_.drop_before_due(lane, entry.position, entry.counter);
  dead_letters_.end_undelivered(lane, entry.position, EndCause::expired, entry.counter);
}

/// The retry waits for one more period (retry-spec 25), or for as many as it takes to pass
/// now. Nothing is written, because a start that finds the queue full computes the same time.
void WaitingMessages::postpone(Lane& lane, const DueEntry& entry) {
  const uint64_t period_ms = postponement_ms(queue_, entry);
  const uint64_t periods = (queue_.now_ms() - entry.retry_due_ms) / period_ms + 1;
  const uint64_t due_ms = due_after(entry.retry_due_ms, period_ms * periods);
  uint64_t expires_ms = UINT64_MAX;
  if (first_expiry_ms_ <= due_ms && expiry_.applies_to(lane) && lane.log->read_failure().empty()) {
    Fetched fetched;
    if (lane.log->read(entry.position, fetched) == Fetch::ok) {
      expires_ms = queue_.expires_ms(fetched);
      note_expiry(expires_ms);
    } else {
      expiry_.watch(lane, {entry.position, 1}, due_ms);
    }
  } else if (expiry_.applies_to(lane)) {
    note_expiry(first_expiry_ms_);
  }
  DueEntry again = entry;
  set_wait(again, due_ms, expires_ms);
  set_postponed(again, true);
  companion_->park_at_once(again);
  ++postponed_count_;
  postponed_bytes_ = entry.body_bytes;
  queue_.counts.add(Figure::retries_postponed, !entry.planned);
}

// -- A change of the TTL, or a step of the clock

bool WaitingMessages::begin_retiming() {
  if (!companion_ || queue_.serves_delayed_exchange()) return false;
  note_expiry(0);
  retime_again_ = std::exchange(retiming_, true);
  return !retime_again_;
}

bool WaitingMessages::end_retiming() {
  retiming_ = false;
  return std::exchange(retime_again_, false);
}

DueEntry WaitingMessages::retimed(DueEntry entry, const RecordView& record) {
  if (is_off_clock(entry)) {
    // A queue that has lost the setting leaves the time as it is.
    const DueTime due = due_time_of(queue_, record.header);
    if (due.clock_ahead_ms) entry.retry_due_ms = std::max(due.ms, record.published_ms);
    entry.delay_ms = mark_of(due);
    set_postponed(entry, true);  // Its log has another time.
  }
  set_wait(entry, entry.retry_due_ms, queue_.expires_ms(record, entry.position.segment));
  return entry;
}

/// A message that the new TTL has expired dies at once, which saves reading it a second time.
void WaitingMessages::park_retimed(Lane& lane, DueEntry entry) {
  const bool expired = kind_of(entry) == DueKind::expire_waiting && entry.due_ms <= queue_.now_ms();
  if (expired && dead_letters_.has_room()) return expire(lane, entry);
  if (entry.planned && entry.postponed && !queue_.disk_refuses()) log_due_time(lane, entry);
  park_at_once(entry);
}

/// Corrects an entry that has come due before the job reached it. Returns false if the message
/// goes on waiting.
bool WaitingMessages::retime_due_entry(Lane& lane, DueEntry& entry) {
  // Every return has its expiry checked.
  if (kind_of(entry) == DueKind::retry && !is_off_clock(entry)) return true;
  Fetched fetched;
  const bool failing = !lane.log->read_failure().empty();
  const Fetch fetch = failing ? Fetch::pending : lane.log->read(entry.position, fetched);
  if (fetch == Fetch::none) return false;  // The record is damaged, and the log has reported it.
  if (fetch == Fetch::ok) {
    entry = retimed(entry, fetched.record);
  } else {
    // Look again soon. If the retry is due before that, it returns on time and is checked then.
    const uint64_t again_ms = queue_.now_ms() + (failing ? uint64_t{kDiskCheckMs} : kReadAgainMs);
    if (is_off_clock(entry)) {  // It may be early, so it must not return yet.
      entry.retry_due_ms = std::max(entry.retry_due_ms, again_ms);
      set_postponed(entry, true);
    }
    set_wait(entry, entry.retry_due_ms, again_ms < entry.retry_due_ms ? again_ms : UINT64_MAX);
  }
  if (entry.due_ms <= queue_.now_ms()) return true;
  park_at_once(entry);
  return false;
}

// -- Recovery, and entries that stay in the ack log

void WaitingMessages::note_recovered(const RecoveredPark& park) {
  has_recovered_ = true;
  found_excess_ = kAnyExcess;
  note_expiry(park.expires_ms(ttl_ms_of(park)));
  if (park.rejected_ms == kNeverRejectedMs) {
    has_planned_ = true;
    clock_.note_recovered(park.delay_ms);
  }
  if (!park.admitted) return;
  admitted_ = {admitted_.count + 1, admitted_.body_bytes + park.body_bytes,
               std::max(admitted_.last_due_ms, park.due_ms)};
}

void WaitingMessages::recover(uint8_t lane, const RecoveredPark& park) {
  note_recovered(park);
  park_at_once(recovered_entry(park, lane, ttl_ms_of(park)));
}

void WaitingMessages::count_in_batch(const RecoveredPark& park) {
  note_recovered(park);
  made_companion().count_cold(park.ends_ms(ttl_ms_of(park)), park.due_ms >= kHaltedMs,
                              park.rejected_ms == kNeverRejectedMs);
}

void WaitingMessages::recover_batch(uint8_t lane, const ParkedBatch& batch) {
  ColdEntries entries;
  entries.count = batch.count;
  entries.first_due_ms = batch.first_ms;
  entries.last_due_ms = batch.last_ms;
  entries.ranks = batch.ordinals;
  entries.lane = lane;
  entries.segment = batch.segment;
  entries.read = reader_of(lane, batch.segment, queue_.ttls.ttl_ms_in(batch.segment), false);
  made_companion().park_cold(std::move(entries), batch.body_bytes);
}

/// Entries that are complete and durable in the ack log need not be in memory as well. They stay
/// while a job runs, because its scan would lose track of them.
ColdReader WaitingMessages::make_cold(uint8_t lane, uint32_t segment,
                                      std::span<const DueEntry> entries) {
  if (!jobs_.all().empty()) return {};
  std::vector<uint32_t> ordinals;
  uint64_t last_due_ms = 0;
  for (const DueEntry& entry : entries) {
    ordinals.push_back(entry.position.ordinal);
    last_due_ms = std::max(last_due_ms, entry.due_ms);
  }
  if (!lanes_.at(lane).log->keep_parked(segment, ordinals, last_due_ms)) return {};
  return reader_of(lane, segment, UINT64_MAX, true);
}

ColdReader WaitingMessages::reader_of(uint8_t lane, uint32_t segment, uint64_t queue_ttl_ms,
                                      bool stored) {
  return [=, this](size_t at_most, const std::vector<bool>& chosen, auto done) {
    const auto convert = [=](ParkedRead read) {
      ColdRead cold{{}, read.left, read.next_ms, read.next_chosen_ms};
      cold.entries.reserve(read.records.size());
      for (const RecoveredPark& park : read.records) {
        cold.entries.push_back({recovered_entry(park, lane, queue_ttl_ms), park.position.ordinal});
        cold.entries.back().entry.stored = stored;
      }
      done(std::move(cold));
    };
    lanes_.at(lane).log->read_parked(segment, at_most, convert, chosen);
  };
}

}  // namespace tarry
