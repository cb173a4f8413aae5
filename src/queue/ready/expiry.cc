#include "queue/ready/expiry.h"

#include <algorithm>
#include <array>

#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

// These need no budget, so that the checks keep pace with the returns that cause them.
constexpr size_t kFreeExpiryChecks = 8192;
// One turn's search leaves half of the shard's budget for the messages that expire meanwhile.
constexpr uint64_t kSearchRecords = 1024, kSearchBytes = uint64_t{128} << 10;
constexpr uint64_t kStaleEntriesMin = 256;

uint64_t first_expiry_ms(const std::unique_ptr<DueIndex>& index) {
  return index ? index->next_due_ms().value_or(UINT64_MAX) : UINT64_MAX;
}

}  // namespace

bool Expiry::has_expired(const Fetched& fetched, bool came_back) const {
  const uint64_t expires_ms = queue_.expires_ms(fetched);
  const bool ttl_zero = expires_ms == fetched.record.published_ms;
  const uint64_t now_ms = std::min(queue_.now_ms(), stands_since_ms_);
  return ttl_zero ? came_back || expires_ms < now_ms : expires_ms <= now_ms;
}

Expiry::Attempt Expiry::kill_head(Lane& lane, Head& head) {
  if (!dead_letters_.has_room()) return Attempt::no_room;
  if (!work_.may_step()) return Attempt::no_budget;
  work_.count_step(head.fetched.record);
  lane.take(head);
  dead_letters_.end_undelivered(lane, head.fetched.position, EndCause::expired, head.counter);
  return Attempt::killed;
}

void Expiry::note_published_with_ttl(Lane& lane, const Position& position,
                                     const PublishRequest& request, bool first) {
  // The queue's TTL is left out, because it ends in the order of the log whatever its value is.
  RecordView record;
  record.published_ms = queue_.now_ceil_ms();
  record.ttl_ms = request.ttl_ms;
  record.header = request.header;
  const uint64_t expires_ms = queue_.own_expires_ms(record);
  lane.own_ttl_seen = true;
  note_ttl(std::min<uint64_t>(request.ttl_ms, queue_.ttl_ms()));
  if ((first && lane.borrowed == 0) || expires_ms >= lane.greatest_own_expiry) {
    lane.greatest_own_expiry = expires_ms;
    return;
  }
  // A message ahead of this one lives longer, so watching the head would not find this one in time.
  DueEntry entry = make_due_entry(DueKind::expire_ready, expires_ms, lane.number, position);
  entry.counter = request.counter;
  entry.body_bytes = static_cast<uint32_t>(request.body.size());
  add_entry(entry, fresh_index_);
}

void Expiry::note_new_rules() {
  fresh_index_outdated_ = queue_.ttl_starts_when_due() && (fresh_index_ || old_fresh_index_);
  watch_again();
}

void Expiry::watch_again() {
  if (came_back_index_) came_back_index_->clear();
  for (Lane* lane : lanes_.all()) watch(*lane, {{}, 0});
}

void Expiry::watch_from(Lane& lane, uint64_t key) {
  constexpr int kAtOnce = 256;
  for (int n = 0; n < kAtOnce; ++n) {
    const auto next = lane.came_back().from(key);
    if (!next) return;
    watch(lane, next->run);
    key = next->end_key();
  }
  watch(lane, {position_of(key), 0});
}

// -- Finding out when messages expire

void Expiry::run_checks() {
  for (size_t n = 0; !checks_.empty(); ++n) {
    if (n >= kFreeExpiryChecks && !work_.may_step()) return;
    const Check check = checks_.front();
    if (check.run.count == 0) {
      checks_.pop_front();
      watch_from(lanes_.at(check.lane), position_key(check.run.first));
      continue;
    }
    Fetched fetched;
    const Fetch fetch = lanes_.at(check.lane).log->read(check.run.first, fetched);
    if (fetch == Fetch::pending) return;
    checks_.front().run = {nth_of(check.run, 1), check.run.count - 1};
    if (check.run.count == 1) checks_.pop_front();
    if (fetch == Fetch::none) continue;
    if (n >= kFreeExpiryChecks) work_.count_step(fetched.record);
    if (check.postponed_until_ms == 0) {
      index(lanes_.at(check.lane), fetched);
    } else {
      const uint64_t expires_ms = queue_.expires_ms(fetched);
      first_postponed_expiry_ms_ = std::min(first_postponed_expiry_ms_, expires_ms);
      if (expires_ms <= check.postponed_until_ms) postponed_expires_ = true;
    }
  }
}

/// Rebuilds the entries that note_published_with_ttl() made before a restart, a slice in each turn.
/// Returns true if it has used up the slice.
bool Expiry::search_recovered(Lane& lane) {
  if (!lane.ttl_search || !work_.may_step()) return false;
  uint64_t records = 0, bytes = 0;
  Fetch fetch = Fetch::ok;
  for (Fetched fetched; records < kSearchRecords && bytes < kSearchBytes; ++records) {
    fetch = lane.log->next_recovered(*lane.ttl_search, fetched);
    if (fetch != Fetch::ok) break;
    bytes += fetched.record.header.size() + fetched.record.body.bytes().size();
    if (fetched.record.expires_ms(UINT64_MAX) < lane.ttl_search->greatest_expiry_ms)
      index(lane, fetched);
  }
  work_.count_steps(records, std::min(bytes, kSearchBytes));
  if (fetch == Fetch::none) lane.ttl_search.reset();
  if (fetch == Fetch::ok) work_.join_line(BackgroundWork::kSteps);
  return fetch == Fetch::ok;
}

void Expiry::index(const Lane& lane, const Fetched& fetched) {
  const bool fresh = lane.log->is_fresh(fetched.position);
  const uint64_t expires_ms =
      fresh ? queue_.own_expires_ms(fetched.record) : queue_.expires_ms(fetched);
  if (expires_ms == UINT64_MAX) return;
  DueEntry entry = make_due_entry(DueKind::expire_ready, expires_ms, lane.number, fetched.position);
  entry.counter = fetched.counter;
  entry.body_bytes = static_cast<uint32_t>(fetched.record.body.size());
  add_entry(entry, fresh ? fresh_index_ : came_back_index_);
}

void Expiry::add_entry(const DueEntry& entry, std::unique_ptr<DueIndex>& index) {
  if (!index) {
    index = DueIndex::create(queue_.store.store().due(), queue_.shard);
    index->set_waker([this] { queue_.schedule(); });
  }
  index->add(entry);
}

/// An entry stays in its index when its message is delivered, so with a long TTL the indexes would
/// grow with each publish and each return. One that is more than half stale is built again.
void Expiry::drop_stale_entries() {
  uint64_t fresh = 0;
  for (const Lane* lane : lanes_.all()) fresh += lane->log->fresh_count();
  const auto is_stale = [](const std::unique_ptr<DueIndex>& index, uint64_t live) {
    return index && index->size() > 2 * live + kStaleEntriesMin;
  };
  if (is_stale(came_back_index_, lanes_.ready() - fresh)) watch_again();
  if (!old_fresh_index_ && is_stale(fresh_index_, fresh))
    old_fresh_index_ = std::move(fresh_index_);
  if (!old_fresh_index_) return;
  std::array<DueEntry, 128> entries;
  while (old_fresh_index_->size() > 0) {
    if (!work_.may_step()) return;
    const size_t count = old_fresh_index_->take_due(UINT64_MAX, entries);
    if (count == 0) return;  // The index is reading from the disk, and will ask for a turn.
    work_.count_steps(count);
    for (const DueEntry& entry : std::span(entries).first(count)) {
      const Lane* lane = lanes_.find(entry.lane);
      if (lane && lane->log->is_fresh(entry.position)) add_entry(entry, fresh_index_);
    }
  }
  old_fresh_index_.reset();
}

// -- Killing

void Expiry::expire(bool consumer_can_take) {
  const uint64_t now_ms = queue_.now_ms(),
                 earliest_ms = now_ms - std::min(now_ms, kServedFirstMsMax);
  stands_since_ms_ =
      consumer_can_take ? std::clamp(stands_since_ms_, earliest_ms, now_ms) : UINT64_MAX;
  for (Lane* lane : lanes_.all()) {
    if (search_recovered(*lane)) break;
  }
  if (fresh_index_ || old_fresh_index_ || came_back_index_) drop_stale_entries();
  run_checks();
  if (fresh_index_ || came_back_index_) expire_indexed();
  for (Lane* lane : lanes_.all()) {
    if (!applies_to(*lane)) continue;
    const bool ttl_zero_too = has_ttl_zero_ && !consumer_can_take;
    expire_heads(*lane, ttl_zero_too);
    for (const auto& earlier : queue_.ttls.earlier)
      expire_behind_backlog(*lane, earlier.below_segment, ttl_zero_too);
  }
  if (!consumer_can_take) has_ttl_zero_ = false;
}

/// Takes from both indexes in the order of expiry.
void Expiry::expire_indexed() {
  std::array<DueEntry, 128> due;
  for (;;) {
    const uint64_t fresh_ms = first_expiry_ms(fresh_index_);
    const uint64_t came_back_ms = first_expiry_ms(came_back_index_);
    if (std::min(fresh_ms, came_back_ms) > due_until_ms()) return;
    if (!dead_letters_.has_room() || !work_.may_step()) return;
    DueIndex& first = fresh_ms <= came_back_ms ? *fresh_index_ : *came_back_index_;
    const uint64_t until_ms = std::min(due_until_ms(), std::max(fresh_ms, came_back_ms));
    const size_t count = first.take_due(until_ms, due);
    for (const DueEntry& entry : std::span(due).first(count)) expire_entry(entry);
    work_.count_steps(count);
    if (count == 0) return;  // The index is reading from the disk, and will ask for a turn.
  }
}

/// The entry may be stale, because the message may not be ready any more.
void Expiry::expire_entry(const DueEntry& entry) {
  Lane* lane = lanes_.find(entry.lane);
  if (fresh_index_outdated_ && lane) [[unlikely]] {
    Fetched fetched;
    const Fetch fetch = lane->log->read(entry.position, fetched);
    if (fetch == Fetch::pending) return watch(*lane, {entry.position, 1});
    if (fetch == Fetch::ok && queue_.expires_ms(fetched) > due_until_ms())
      return index(*lane, fetched);
  }
  const auto taken = lane ? lane->take(entry.position, entry.body_bytes) : std::nullopt;
  if (!taken) return;
  dead_letters_.end_undelivered(*lane, entry.position, EndCause::expired,
                                taken->place == Place::fresh ? entry.counter : taken->counter);
}

bool Expiry::is_over(const Fetched& fetched, bool ttl_zero_too) const {
  const uint64_t expires_ms = queue_.expires_ms(fetched);
  const bool missed_its_chance = ttl_zero_too && expires_ms == fetched.record.published_ms;
  return missed_its_chance || expires_ms <= due_until_ms();
}

void Expiry::expire_heads(Lane& lane, bool ttl_zero_too) {
  Fetched fetched;
  while (lane.log->fresh_count() > 0 && dead_letters_.has_room() && work_.may_step()) {
    if (lane.log->peek(fetched) != Fetch::ok || !is_over(fetched, ttl_zero_too)) return;
    work_.count_step(fetched.record);
    lane.log->take();
    dead_letters_.end_undelivered(lane, fetched.position, EndCause::expired, fetched.counter);
  }
}

/// The messages from this segment on have a shorter TTL than those before them.
void Expiry::expire_behind_backlog(Lane& lane, uint32_t segment, bool ttl_zero_too) {
  Fetched fetched;
  for (Position from{segment, 0, 0}; !lane.log->cursor_has_passed(from); from = fetched.position) {
    if (lane.log->next_fresh(from, fetched) != Fetch::ok || !is_over(fetched, ttl_zero_too) ||
        !dead_letters_.has_room() || !work_.may_step())
      return;
    work_.count_step(fetched.record);
    lane.take(fetched.position, fetched.record.body.size());
    dead_letters_.end_undelivered(lane, fetched.position, EndCause::expired, fetched.counter);
  }
}

void Expiry::set_timer() {
  if (stands_since_ms_ != UINT64_MAX) return timer_.cancel();  // Another turn is sure to follow.
  // Without room or budget nothing can expire, and whatever makes room asks for a turn.
  if (!dead_letters_.has_room() || work_.in_line(BackgroundWork::kSteps)) return timer_.cancel();
  uint64_t next_ms = std::min(first_expiry_ms(fresh_index_), first_expiry_ms(came_back_index_));
  // expire() could not take that entry yet. The index asks for a turn when it has read it.
  if (next_ms <= queue_.now_ms()) next_ms = queue_.now_ms() + kDiskCheckMs;
  for (Lane* lane : lanes_.all()) {
    if (!applies_to(*lane) || lane->log->fresh_count() == 0) continue;
    Fetched fetched;
    if (lane->log->peek(fetched) == Fetch::ok)
      next_ms = std::min(next_ms, queue_.expires_ms(fetched));
    for (const auto& earlier : queue_.ttls.earlier) {
      const Position from{earlier.below_segment, 0, 0};
      if (!lane->log->cursor_has_passed(from) && lane->log->next_fresh(from, fetched) == Fetch::ok)
        next_ms = std::min(next_ms, queue_.expires_ms(fetched));
    }
  }
  if (next_ms == UINT64_MAX) return timer_.cancel();
  queue_.schedule_at(timer_, next_ms);
}

void Expiry::purge() {
  old_fresh_index_.reset();
  if (fresh_index_) fresh_index_->clear();
  if (came_back_index_) came_back_index_->clear();
  checks_.clear();
}

void Expiry::close() {
  fresh_index_.reset();
  old_fresh_index_.reset();
  came_back_index_.reset();
  checks_.clear();
  timer_.cancel();
}

}  // namespace tarry
