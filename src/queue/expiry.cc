// Expiry of messages by the TTL of the queue or their own (retry-rules 26).
#include <algorithm>
#include <array>
#include <utility>

#include "queue/queue_actor.h"
#include "queue/queue_shard_impl.h"
#include "queue/waiting.h"
#include "tarrymq/retry/policy.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

constexpr uint8_t kExpiryPurpose = 2;  // among a queue's due indexes
// These need no budget, so that the checks keep pace with the returns that cause them.
constexpr size_t kFreeExpiryChecks = 8192;
// One turn's search leaves half of the shard's budget for the messages that expire meanwhile.
constexpr uint64_t kSearchRecords = 1024, kSearchBytes = uint64_t{128} << 10;
constexpr uint64_t kReadAgainMs = 10;
constexpr uint64_t kFarMs = 9'000'000'000'000;  // beyond it a time in ns does not fit

}  // namespace

bool QueueActor::expired(const RecordView& record, bool came_back) const {
  const uint64_t expires_ms = record.expires_ms(queue_ttl_ms_);
  // A TTL of 0 means: if it can go at once. It does not go twice.
  if (came_back && expires_ms == record.published_ms) return true;
  if (now_floor_ms_ < expires_ms) return false;
  return expires_ms != record.published_ms || record.published_ms < now_floor_ms_;
}

void QueueActor::note_own_ttl(Lane& lane, const Position& position, const PublishRequest& request,
                              bool alone) {
  const uint64_t expires_ms = now_ceil_ms_ + request.ttl_ms;
  lane.own_ttl_seen = true;
  if (request.ttl_ms == 0) expire_ttl_zero_ = true;
  if (alone) {
    lane.greatest_own_expiry = expires_ms;
    return;
  }
  // Something ahead stays longer, so that the head says nothing about this one. Its expiry is taken
  // without the queue's TTL, which a policy may change: that one is in the order of the queue in
  // any case.
  if (expires_ms < lane.greatest_own_expiry) {
    DueEntry entry;
    entry.due_ms = expires_ms;
    entry.position = position;
    entry.counter = request.counter;
    entry.body_bytes = static_cast<uint32_t>(request.body.size());
    entry.lane = lane.number;
    entry.kind = kExpiresFresh;
    expiry_index().add(entry);
  } else {
    lane.greatest_own_expiry = expires_ms;
  }
}

void QueueActor::check_expiry_later(Lane& lane, const Run& run, Kind kind, uint64_t due_ms) {
  if (!may_expire(lane)) return;
  expiry_checks_.push_back({lane.number, run, kind, due_ms});
}

void QueueActor::check_all_that_came_back() {
  ++ttl_generation_;
  for (auto& lane : lanes_) {
    if (!lane || !may_expire(*lane)) continue;
    lane->for_each_requeued([&](const RequeuedRuns::Entry& entry) {
      check_expiry_later(*lane, entry.run, kExpiresRequeued, 0);
    });
    lane->returns.for_each([&](uint64_t due_ms, const DueReturns::Entry& entry) {
      check_expiry_later(*lane, {entry.position, 1}, kExpiresReturned, due_ms);
    });
  }
}

/// What waits is gone over, too, since its wait ends at the earlier of due time and expiry
/// (retry-rules 26). In slices, as an operator's orders are.
void QueueActor::retime_companion() {
  if (!companion_ || is_holding()) return;
  if (std::exchange(retiming_, true)) {
    retime_again_ = true;
    return;
  }
  WaitingOrder order;
  order.act = WaitingAct::retime;
  start_errand(std::make_shared<WaitingActing>(*this, std::move(order), [this](WaitingOutcome) {
    retiming_ = false;
    if (std::exchange(retime_again_, false) && !gone_) retime_companion();
  }));
}

/// When a waiting message is due, whether or not it expires before.
uint64_t QueueActor::due_of(const DueEntry& entry) {
  return entry.kind == kExpiresParked ? due_after(entry.due_ms, entry.delay_ms) : entry.due_ms;
}

/// How long it waits. Of one that was to expire before, only the log knows it exactly.
uint32_t QueueActor::period_of(const DueEntry& entry) const {
  // A message that was parked over HTTP may never have been delivered: its counter is 0.
  return entry.kind == kExpiresParked
             ? static_cast<uint32_t>(retry_delay_ms(settings_.retry, std::max(entry.counter, 1u)))
             : entry.delay_ms;
}

/// Makes it end at its expiry, if that comes first.
void QueueActor::end_by_expiry(DueEntry& entry, uint64_t expires_ms) {
  if (expires_ms > entry.due_ms) return;
  entry.delay_ms = static_cast<uint32_t>(std::min<uint64_t>(entry.due_ms - expires_ms, UINT32_MAX));
  entry.due_ms = expires_ms;
  entry.kind = kExpiresParked;
  entry.stored = false;
}

/// As it is by the present message-ttl.
DueEntry QueueActor::retimed(const DueEntry& entry, const RecordView& record) const {
  DueEntry out = entry;
  out.due_ms = due_of(entry);
  out.delay_ms = period_of(entry);
  out.kind = kDue;
  end_by_expiry(out, record.expires_ms(queue_ttl_ms_));
  return out;
}

/// A message that the new TTL has expired dies at once, which saves reading it a second time.
void QueueActor::park_retimed(Lane& lane, const DueEntry& entry) {
  if (entry.kind == kExpiresParked && entry.due_ms <= now_floor_ms_ && death_room())
    return expire_parked(lane, entry);
  companion_->park_at_once(entry);
}

void QueueActor::expire_parked(Lane& lane, const DueEntry& entry) {
  lane.log->take_back(entry.position);
  kill(lane, {entry.position, 1}, DeathReason::expired,
       last_shown(lane, entry.position, entry.counter));
}

/// Something whose wait has ended while some entries are still as they were by the message-ttl
/// before. False: it goes on waiting.
bool QueueActor::retime_ended(Lane& lane, DueEntry& entry) {
  if (entry.kind == kDue) return true;  // every return has its expiry checked
  Fetched fetched;
  const bool failing = !lane.log->read_failure().empty();
  switch (failing ? Fetch::pending : lane.log->read(entry.position, fetched)) {
    case Fetch::none:  // damaged: the log has reported it
      return false;
    case Fetch::pending: {
      const uint64_t due_ms = due_of(entry);
      entry.due_ms = now_floor_ms_ + (failing ? uint64_t{kDiskCheckMs} : kReadAgainMs);
      entry.delay_ms = static_cast<uint32_t>(due_ms - std::min(due_ms, entry.due_ms));
      companion_->park_at_once(entry);
      return false;
    }
    case Fetch::ok:
      break;
  }
  entry = retimed(entry, fetched.record);
  if (entry.due_ms <= now_floor_ms_) return true;
  companion_->park_at_once(entry);
  return false;
}

void QueueActor::run_expiry_checks() {
  for (size_t n = 0; !expiry_checks_.empty(); ++n) {
    if (n >= kFreeExpiryChecks && !may_step()) return;
    const ExpiryCheck check = expiry_checks_.front();
    Lane& lane = *find_lane(check.lane);
    Fetched fetched;
    const Fetch fetch = lane.log->read(check.run.first, fetched);
    if (fetch == Fetch::pending) return;
    expiry_checks_.front().run = {nth_of(check.run, 1), check.run.count - 1};
    if (check.run.count == 1) expiry_checks_.pop_front();
    if (fetch == Fetch::none) continue;
    if (n >= kFreeExpiryChecks) count_step(fetched.record);
    if (check.kind != kExpiresParked) {
      index_expiry(check, fetched);
    } else if (fetched.record.expires_ms(queue_ttl_ms_) <= check.due_ms) {
      retime_companion();
    }
  }
}

void QueueActor::index_expiry(const ExpiryCheck& check, const Fetched& fetched) {
  const bool fresh = check.kind == kExpiresFresh;
  DueEntry entry;
  entry.due_ms = fetched.record.expires_ms(fresh ? UINT64_MAX : queue_ttl_ms_);
  if (entry.due_ms == UINT64_MAX) return;
  entry.position = fetched.position;
  entry.counter = fresh ? fetched.counter : ttl_generation_;
  entry.body_bytes = static_cast<uint32_t>(fetched.record.body.size());
  entry.lane = check.lane;
  entry.kind = check.kind;
  if (check.kind == kExpiresReturned) {
    // A lowered TTL can end before the return was due. Both times have passed then.
    entry.due_ms = std::max(entry.due_ms, check.due_ms);
    const uint64_t behind_ms = entry.due_ms - check.due_ms;
    entry.delay_ms = static_cast<uint32_t>(behind_ms);
    entry.body_bytes = static_cast<uint32_t>(behind_ms >> 32);
  }
  expiry_index().add(entry);
}

/// Rebuilds the entries that note_own_ttl() made before a restart, a slice in each turn.
/// Returns true if it has used up the slice.
bool QueueActor::search_expirations(Lane& lane) {
  if (!lane.ttl_search || !may_step()) return false;
  uint64_t records = 0, bytes = 0;
  Fetch fetch = Fetch::ok;
  for (Fetched fetched; records < kSearchRecords && bytes < kSearchBytes; ++records) {
    fetch = lane.log->next_recovered(*lane.ttl_search, fetched);
    if (fetch != Fetch::ok) break;
    bytes += fetched.record.header.size() + fetched.record.body.bytes().size();
    if (fetched.record.expires_ms(UINT64_MAX) < lane.ttl_search->greatest_expiry_ms)
      index_expiry({lane.number, {fetched.position, 1}, kExpiresFresh, 0}, fetched);
  }
  count_steps(records, std::min(bytes, kSearchBytes));
  if (fetch == Fetch::none) lane.ttl_search.reset();
  if (fetch == Fetch::ok) home_.impl().background.join_line(BackgroundWork::kSteps, *this);
  return fetch == Fetch::ok;
}

DueIndex& QueueActor::expiry_index() {
  if (!expiries_) {
    expiries_ = DueIndex::create(store_.store().due(), shard_, id_, kExpiryPurpose);
    expiries_->set_waker([this] { schedule(); });
  }
  return *expiries_;
}

void QueueActor::expire() {
  for (auto& lane : lanes_) {
    if (lane && search_expirations(*lane)) break;
  }
  run_expiry_checks();
  if (expiries_ && expiries_->size() > 0) {
    std::array<DueEntry, 128> due;
    while (death_room() && may_step()) {
      const size_t count = expiries_->take_due(now_floor_ms_, due);
      for (size_t i = 0; i < count; ++i) expire_entry(due[i]);
      count_steps(count);
      if (count < due.size()) break;
    }
  }
  const bool all_looked_at =
      !consumers_.next();  // a TTL of 0 still has a chance while somebody can take it
  for (auto& lane : lanes_) {
    if (lane && may_expire(*lane)) expire_heads(*lane, expire_ttl_zero_ && all_looked_at);
  }
  if (all_looked_at) expire_ttl_zero_ = false;
}

void QueueActor::expire_heads(Lane& lane, bool ttl_zero_too) {
  Fetched fetched;
  while (lane.log->fresh_count() > 0 && death_room() && may_step()) {
    if (lane.log->peek(fetched) != Fetch::ok) return;
    const bool now_or_never =
        ttl_zero_too && fetched.record.expires_ms(queue_ttl_ms_) == fetched.record.published_ms;
    if (!now_or_never && now_floor_ms_ < fetched.record.expires_ms(queue_ttl_ms_)) return;
    count_step(fetched.record);
    lane.log->take();
    kill(lane, {fetched.position, 1}, DeathReason::expired,
         last_shown(lane, fetched.position, fetched.counter));
  }
}

void QueueActor::expire_entry(const DueEntry& entry) {
  Lane* lane = find_lane(entry.lane);
  if (!lane || !lane->log->live(entry.position)) return;
  // check_all_that_came_back() has replaced the entries that were made under another TTL.
  if (entry.kind != kExpiresFresh && entry.counter != ttl_generation_) return;
  const Run one{entry.position, 1};
  switch (entry.kind) {
    case kExpiresFresh:
      if (!lane->log->take_fresh(entry.position, entry.body_bytes)) return;
      return kill(*lane, one, DeathReason::expired,
                  last_shown(*lane, entry.position, entry.counter));
    case kExpiresRequeued: {
      auto taken = lane->take_requeued(entry.position);
      if (!taken) return;
      lane->log->take_back(entry.position);
      return kill(*lane, one, DeathReason::expired,
                  last_shown(*lane, entry.position, taken->counter));
    }
    case kExpiresReturned: {
      const uint64_t behind_ms = uint64_t{entry.body_bytes} << 32 | entry.delay_ms;
      auto taken = lane->returns.take(entry.due_ms - behind_ms, entry.position);
      if (!taken) return;
      lane->log->take_back(entry.position);
      return kill(*lane, one, DeathReason::expired,
                  last_shown(*lane, entry.position, taken->counter));
    }
    default:
      TARRY_INVARIANT(false && "an entry of another index");
  }
}

void QueueActor::arm(Timer& timer, uint64_t due_ms) {
  const int64_t due_ns = static_cast<int64_t>(std::min(due_ms, kFarMs)) * 1'000'000;
  const int64_t wait_ns = std::max<int64_t>(due_ns - shard_.now().ns, 0);
  shard_.timers().schedule(timer, {shard_.steady_now().ns + wait_ns});
}

void QueueActor::arm_expiry_timer() {
  uint64_t next = UINT64_MAX;
  if (death_room() && !in_line_[BackgroundWork::kSteps]) {  // else what makes room wakes us
    if (expiries_) next = expiries_->next_due_ms().value_or(UINT64_MAX);
    // expire() could not take it yet. The index wakes the queue when it has read the entry.
    if (next <= now_floor_ms_) next = now_floor_ms_ + kDiskCheckMs;
    for (auto& lane : lanes_) {
      if (!lane || !may_expire(*lane) || lane->log->fresh_count() == 0) continue;
      Fetched fetched;
      if (lane->log->peek(fetched) != Fetch::ok) continue;
      next = std::min(next, fetched.record.expires_ms(queue_ttl_ms_));
    }
  }
  if (next == UINT64_MAX) {
    if (expiry_timer_) expiry_timer_->cancel();
  } else {
    arm(made(expiry_timer_, &QueueActor::schedule), next);
  }
}

}  // namespace tarry
