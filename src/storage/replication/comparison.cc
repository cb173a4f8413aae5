#include "storage/replication/comparison.h"

#include <algorithm>
#include <utility>

#include "storage/commit/barrier.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

// The barrier needs the log's mutex for each round, so a step holds it only for this much work.
constexpr size_t kComparedEntriesPerStep = 2048;
constexpr int64_t kCopiedBytesPerStep = int64_t{512} << 10;
constexpr uint64_t kReleasedBytesPerStep = uint64_t{2} << 20;
constexpr uint64_t kBatchBytes = uint64_t{32} << 20;
constexpr SegmentKey kBeyondAllSegments{UINT64_MAX, UINT8_MAX, UINT32_MAX};

}  // namespace

Comparison::Comparison(ChangeLog& log, std::string member, ChangeFrameWriter& writer,
                       FollowerHoldings theirs)
    : log_(log),
      catalog_(log.catalog_),
      member_(std::move(member)),
      writer_(writer),
      theirs_(std::move(theirs)),
      was_in_sync_(!log.gate_.awaited() || log.gate_.waits_for(member_)),
      // The definitions come first, because they may say why the leader lacks a queue's segments.
      stage_(theirs_.trouble.empty() ? Stage::definitions : Stage::surplus),
      // A move that this leader does again must not arrive before the follower's old copy is cut.
      last_old_serial_(was_in_sync_ ? UINT64_MAX : catalog_.last_serial) {}

// -- Live changes

void Comparison::offer(const Change& change, ByteSpan payload, uint64_t serial) {
  const auto hold = [&](std::deque<OwnedChange>& held) {
    held.push_back({change, {payload.begin(), payload.end()}});
    held_bytes_ += kChangeHeadBytes + payload.size();
  };
  if (change.kind == ChangeKind::remove_body) {
    live_bodies_.erase(change.body().id);
    writer_.add(change);
  } else if (change.kind == ChangeKind::remove_segment) {
    // The follower may have more of a segment that is not compared yet.
    Change removal = change;
    if (!(change.segment < compared_until_)) removal.flags |= damage_flag(change.segment);
    writer_.add(removal);
  } else if (change.kind == ChangeKind::remove_queue) {
    writer_.add(change);
  } else if (!theirs_.trouble.empty()) {
    return;
  } else if (change.kind == ChangeKind::body) {
    offer_body(change, payload);
  } else if (change.kind == ChangeKind::definitions) {
    stage_ > Stage::definitions ? writer_.add(change, payload) : hold(held_definitions_);
  } else if (serial > last_old_serial_ || change.segment < compared_until_) {
    writer_.add(change, payload);
  } else if (change.segment < batch_until_) {
    hold(held_segments_);
  }
}

void Comparison::offer_body(const Change& change, ByteSpan payload) {
  const BodyReference body = change.body();
  if (change.offset == 0) live_bodies_.insert(body.id);
  const bool is_live_body = live_bodies_.contains(body.id);
  if (is_live_body) writer_.add(change, payload);
  if (change.offset + payload.size() < body.size) return;
  // Before the bodies are listed, the list needs to know which of them the follower has got.
  if (stage_ < Stage::segments && body.id >= body_cursor_) return;
  live_bodies_.erase(body.id);
  if (!is_live_body) bodies_.push_back(body);  // It was begun before this comparison.
}

bool Comparison::release(std::deque<OwnedChange>& held) {
  auto next = held.begin();
  for (uint64_t bytes = 0; next != held.end() && bytes < kReleasedBytesPerStep; ++next) {
    bytes += kChangeHeadBytes + next->payload.size();
    held_bytes_ -= kChangeHeadBytes + next->payload.size();
    if (next->change.kind == ChangeKind::definitions ||
        catalog_.find(next->change.segment, next->change.incarnation) != nullptr)
      writer_.add(next->change, next->payload);
  }
  if (!writer_.empty()) writer_.send();
  held.erase(held.begin(), next);
  return held.empty();
}

void Comparison::end() {
  stage_ = Stage::stopped;
  end_batch();
}

void Comparison::end_batch() {
  for (const SegmentKey& key : std::exchange(being_read_, {})) {
    if (const auto found = catalog_.segments.find(key); found != catalog_.segments.end())
      --found->second.readers;
  }
}

// -- The steps

Comparison::Step Comparison::step() {
  std::unique_lock lock(log_.mutex_);
  if (is_throttled()) return Step::waiting;
  const auto unlocked = [&](Step (Comparison::*blocking)()) {
    lock.unlock();
    return (this->*blocking)();
  };
  switch (stage_) {
    case Stage::surplus:
      return remove_surplus();
    case Stage::estimate:
      return estimate();
    case Stage::definitions:
      return unlocked(&Comparison::compare_definitions);
    case Stage::segments:
      // A follower that is elected now should not find records whose bodies it lacks.
      if (!batch_readable_) return bodies_.empty() ? begin_batch(lock) : copy_body(lock);
      return batch_.empty() ? finish_batch() : unlocked(&Comparison::copy_batch);
    case Stage::missing_bodies:
      return list_missing_bodies();
    case Stage::bodies:
      return bodies_.empty() ? finish_bodies() : copy_body(lock);
    case Stage::live:
      if (!bodies_.empty()) return copy_body(lock);
      return late_footers_.empty() ? send_holes() : unlocked(&Comparison::copy_late_footers);
    case Stage::stopped:
      break;
  }
  return Step::finished;
}

/// A batch for which many live changes are held is finished first, and the pause comes afterwards.
bool Comparison::is_throttled() const {
  constexpr uint64_t kHeldBytesMax = uint64_t{8} << 20;
  return log_.options_.clock->steady_now() < throttled_until_ && held_bytes_ < kHeldBytesMax &&
         !log_.gate_.waits_for(member_);
}

void Comparison::send(const std::vector<OwnedChange>& changes) {
  constexpr int64_t kBurstMs = 20;
  uint64_t bytes = 0;
  for (const OwnedChange& one : changes) {
    writer_.add(one.change, one.payload);
    bytes += one.payload.size();
  }
  if (!writer_.empty()) writer_.send();
  log_.members_[member_].copied_bytes += bytes;
  bytes_to_copy_ -= std::min(bytes_to_copy_, bytes);
  if (const uint64_t rate = log_.options_.copy_bytes_per_s; rate > 0) {
    throttled_until_ =
        std::max(throttled_until_, log_.options_.clock->steady_now().plus_ms(-kBurstMs));
    throttled_until_.ns += static_cast<int64_t>(bytes * 1'000'000'000 / rate);
  }
}

void Comparison::send_position() {
  if (is_live()) writer_.send(log_.gate_.position(), true);
}

Comparison::Step Comparison::report(const std::string& failure) {
  constexpr int64_t kWarningPauseMs = 10'000, kQuietAttemptsMs = 500;
  // A file may have been removed just now, which the next step notices.
  const SteadyTime now = log_.options_.clock->steady_now();
  log_.copy_fails_until_ = now.plus_ms(2 * kQuietAttemptsMs);
  if (next_warning_ == SteadyTime{} || now > next_warning_.plus_ms(kWarningPauseMs)) {
    next_warning_ = now.plus_ms(kQuietAttemptsMs);
  } else if (now >= next_warning_) {
    next_warning_ = now.plus_ms(kWarningPauseMs);
    log_for("storage")->error("{}; the copy for a follower waits and will try again", failure);
  }
  return Step::failed;
}

uint8_t Comparison::damage_flag(const SegmentKey& key) const {
  const bool damaged = catalog_.damaged_anywhere ||
                       catalog_.damaged_queues.contains(key.queue_id) ||
                       catalog_.damaged_segments.contains(key);
  return damaged ? Change::kKeepOriginal : 0;
}

SegmentHolding Comparison::holding_of(const SegmentKey& key, uint64_t incarnation) const {
  const auto found = theirs_.segments.find(key);
  if (found != theirs_.segments.end() && found->second.extent.incarnation == incarnation)
    return found->second;
  return {};
}

/// This comes before the copy, because the follower may need the space.
Comparison::Step Comparison::remove_surplus() {
  auto theirs = theirs_.segments.lower_bound(cursor_);
  for (size_t n = 0; n < kComparedEntriesPerStep && theirs != theirs_.segments.end(); ++n) {
    const auto& [key, holding] = *theirs++;
    const uint64_t incarnation = holding.extent.incarnation;
    if (catalog_.find(key, incarnation) == nullptr)
      writer_.add({ChangeKind::remove_segment, damage_flag(key), key, incarnation});
  }
  const bool is_last = theirs == theirs_.segments.end();
  cursor_ = is_last ? SegmentKey{} : theirs->first;
  if (is_last) stage_ = theirs_.trouble.empty() ? Stage::estimate : Stage::bodies;
  if (!writer_.empty()) writer_.send();
  return Step::advanced;
}

Comparison::Step Comparison::estimate() {
  auto ours = catalog_.segments.lower_bound(cursor_);
  for (size_t n = 0; n < kComparedEntriesPerStep && ours != catalog_.segments.end(); ++n) {
    const auto& [key, segment] = *ours++;
    if (segment.serial > last_old_serial_) continue;
    bytes_to_copy_ += SegmentCopy::missing_bytes(
        segment.extent, holding_of(key, segment.extent.incarnation).extent);
  }
  if (ours == catalog_.segments.end()) {
    stage_ = Stage::missing_bodies;
  } else {
    cursor_ = ours->first;
  }
  return Step::advanced;
}

std::string Comparison::list_differing_definitions() {
  if (!log_.parts_.definitions) return {};
  const auto all = log_.parts_.definitions();
  if (!all) return all.error();
  DefinitionDigests ours;
  for (const auto& [key, value] : *all) ours.add(key, value);
  if (ours.sums == theirs_.definitions.sums) return {};
  std::vector<std::byte> differs(DefinitionDigests::kBuckets);
  for (size_t i = 0; i < differs.size(); ++i)
    differs[i] = static_cast<std::byte>(ours.sums[i] != theirs_.definitions.sums[i]);
  definitions_.push_back({{.kind = ChangeKind::replace_buckets}, differs});
  definitions_.push_back({{.kind = ChangeKind::definitions}});
  for (const auto& [key, value] : *all) {
    if (differs[DefinitionDigests::bucket_of(key)] == std::byte{0}) continue;
    if (std::ssize(definitions_.back().payload) >= kCopiedBytesPerStep / 2)
      definitions_.push_back({{.kind = ChangeKind::definitions}});
    encode_definition_change(definitions_.back().payload, {key, value});
  }
  return {};
}

/// The held changes include some that the snapshot has already. The follower writes both in one
/// batch, so the result is the leader's present state.
Comparison::Step Comparison::compare_definitions() {
  if (!definitions_listed_) {
    if (const std::string failure = list_differing_definitions(); !failure.empty())
      return report(failure);
    definitions_listed_ = true;
  }
  std::vector<OwnedChange> piece;
  if (!definitions_.empty()) {
    piece.push_back(std::move(definitions_.front()));
    definitions_.pop_front();
  }
  const std::lock_guard lock(log_.mutex_);
  if (stage_ == Stage::stopped) return Step::finished;
  send(piece);
  if (!definitions_.empty() || !release(held_definitions_)) return Step::advanced;
  send({{{.kind = ChangeKind::definitions_compared}}});
  stage_ = Stage::surplus;
  return Step::advanced;
}

Comparison::Step Comparison::begin_batch(std::unique_lock<std::mutex>& lock) {
  auto ours = catalog_.segments.lower_bound(compared_until_);
  uint64_t bytes = 0;
  size_t count = 0;
  for (; count < kComparedEntriesPerStep && bytes < kBatchBytes &&
         ours != catalog_.segments.end() && !ours->second.reserved;
       ++count, ++ours) {
    auto& [key, segment] = *ours;
    if (!segment.holes.empty()) holed_.push_back(key);
    const SegmentHolding holding = holding_of(key, segment.extent.incarnation);
    if (segment.serial > last_old_serial_ || !SegmentCopy::is_needed(segment.extent, holding))
      continue;
    bytes += SegmentCopy::missing_bytes(segment.extent, holding.extent);
    add_to_batch(key, segment, holding);
  }
  const bool at_end = ours == catalog_.segments.end();
  batch_until_ = at_end ? kBeyondAllSegments : ours->first;
  if (batch_.empty()) {
    compared_until_ = batch_until_;
    if (at_end) stage_ = Stage::bodies;
    return count > 0 || at_end ? Step::advanced : Step::waiting;
  }
  lock.unlock();
  await_readable();
  return Step::advanced;
}

void Comparison::add_to_batch(const SegmentKey& key, ChangeCatalog::Segment& segment,
                              SegmentHolding theirs) {
  // A new leader has sealed a segment of every queue, and no confirm needs to wait for all those.
  constexpr size_t kEarlyFootersMax = 64;
  if (SegmentCopy::lacks_only_footer(segment.extent, theirs) && ++early_footers_ > kEarlyFootersMax)
    return late_footers_.push_back(key);
  const uint8_t flags = segment.found ? damage_flag(key) : 0;
  if (was_in_sync_ && theirs.extent.records_end == kFileHeaderBytes &&
      segment.extent.acks_end > kFileHeaderBytes) {
    // The follower has removed this segment. Without its events, the messages would come back.
    SegmentHolding with_records = theirs;
    with_records.extent.records_end = segment.extent.records_end;
    with_records.extent.sealed = segment.extent.sealed;
    with_records.records_rest = false;
    early_acks_.emplace_back(segment, with_records, flags);
    theirs.extent.acks_end = segment.extent.acks_end;
    theirs.extent.acks_digest = segment.extent.acks_digest;
    theirs.acks_rest = false;
  }
  batch_.emplace_back(segment, theirs, flags);
  ++segment.readers;
  being_read_.push_back(key);
}

/// The catalog is ahead of the files by what the barrier has not written yet.
void Comparison::await_readable() {
  batch_readable_ = std::make_shared<std::atomic<bool>>(false);
  log_.parts_.barrier.when_readable([readable = batch_readable_] { *readable = true; });
}

Comparison::Step Comparison::copy_batch() {
  constexpr int64_t kBytesPerSegment = 1024;  // stands for the cost of its reads
  if (!*batch_readable_) return Step::waiting;
  const bool is_early = !early_acks_.empty();
  std::deque<SegmentCopy>& copies = is_early ? early_acks_ : batch_;
  std::vector<OwnedChange> changes;
  std::string failure;
  for (int64_t budget = kCopiedBytesPerStep; budget > 0 && !copies.empty() && failure.empty();) {
    failure = copies.front().step(budget, changes);
    budget -= kBytesPerSegment;
    if (copies.front().finished()) copies.pop_front();
  }
  const std::lock_guard lock(log_.mutex_);
  if (stage_ == Stage::stopped) return Step::finished;
  // The file of a segment that was removed meanwhile may have been written over.
  std::erase_if(changes, [this](const OwnedChange& one) {
    return catalog_.find(one.change.segment, one.change.incarnation) == nullptr;
  });
  // A removed segment's ack log fails its checksum too, so damage is reported only now.
  for (const OwnedChange& one : changes) {
    const Change& change = one.change;
    if (change.kind != ChangeKind::cut || !change.has(Change::kDoubtful)) continue;
    log_for("storage")->error(
        "{} is damaged; a follower keeps what it has of this ack log",
        catalog_.find(change.segment, change.incarnation)->files->acks().path());
  }
  if (!copies.empty()) {
    const SegmentFiles& files = copies.front().files();
    if (catalog_.find(files.key(), files.incarnation()) == nullptr) {
      copies.pop_front();
      failure.clear();
    }
  }
  if (is_early && copies.empty()) changes.push_back({{.kind = ChangeKind::sync}});
  send(changes);
  return failure.empty() ? Step::advanced : report(failure);
}

Comparison::Step Comparison::finish_batch() {
  if (!release(held_segments_)) return Step::advanced;
  end_batch();
  compared_until_ = batch_until_;
  batch_readable_.reset();
  return Step::advanced;
}

Comparison::Step Comparison::copy_late_footers() {
  constexpr size_t kFootersPerStep = 512;
  if (!batch_readable_) await_readable();
  if (!batch_.empty()) return copy_batch();
  const std::lock_guard lock(log_.mutex_);
  // The last batch stays on the list until it is sent, so that has_work() is true.
  late_footers_.resize(late_footers_.size() - std::exchange(footers_in_batch_, 0));
  footers_in_batch_ = std::min(kFootersPerStep, late_footers_.size());
  for (const SegmentKey& key : std::span(late_footers_).last(footers_in_batch_)) {
    const auto found = catalog_.segments.find(key);
    if (found == catalog_.segments.end()) continue;
    SegmentHolding theirs{found->second.extent};
    theirs.extent.sealed = false;
    batch_.emplace_back(found->second, theirs, 0);
  }
  return Step::advanced;
}

/// They come last, because the follower needs the events that allow them, and the footer.
Comparison::Step Comparison::send_holes() {
  constexpr size_t kSegmentsPerStep = 64;
  for (size_t n = 0; n < kSegmentsPerStep && !holed_.empty(); ++n, holed_.pop_back()) {
    const auto found = catalog_.segments.find(holed_.back());
    if (found == catalog_.segments.end() || catalog_.damaged_segments.contains(found->first))
      continue;
    const auto& [key, segment] = *found;
    writer_.add({ChangeKind::punch, 0, key, segment.extent.incarnation},
                std::as_bytes(std::span(segment.holes)));
  }
  if (!writer_.empty()) writer_.send();
  return Step::advanced;
}

Comparison::Step Comparison::list_missing_bodies() {
  auto ours = catalog_.body_sizes.lower_bound(body_cursor_);
  for (size_t n = 0; n < kComparedEntriesPerStep && ours != catalog_.body_sizes.end(); ++n) {
    const auto [id, size] = *ours++;
    const auto held = theirs_.body_sizes.find(id);
    if (live_bodies_.erase(id) > 0 || (held != theirs_.body_sizes.end() && held->second == size))
      continue;
    bodies_.push_back({id, size});
    bytes_to_copy_ += size;
  }
  const bool is_last = ours == catalog_.body_sizes.end();
  body_cursor_ = is_last ? 0 : ours->first;
  if (is_last) stage_ = Stage::segments;
  return Step::advanced;
}

Comparison::Step Comparison::copy_body(std::unique_lock<std::mutex>& lock) {
  const BodyReference body = bodies_.front();
  lock.unlock();
  const ChangeLog::Parts& store = log_.parts_;
  const BodyFile::Read read =
      read_body(store.files, store.data_dir, body, body_offset_, kCopiedBytesPerStep);
  const bool is_lost =
      read.damaged || (!read.failure.empty() &&
                       is_absent(store.files.status(store.data_dir + body.name()).error()));
  const ByteSpan bytes = as_bytes(read.bytes);
  std::vector<OwnedChange> piece;
  piece.push_back(
      {Change::about_body(ChangeKind::body, body, body_offset_), {bytes.begin(), bytes.end()}});
  lock.lock();
  if (stage_ == Stage::stopped) return Step::finished;
  if (catalog_.body_sizes.contains(body.id)) {
    if (is_lost) {
      log_for("storage")->error("{}; a follower does not get this body", read.failure);
    } else if (!read.failure.empty()) {
      return report(read.failure);
    } else {
      send(piece);
      body_offset_ += static_cast<uint32_t>(bytes.size());
      if (body_offset_ < body.size) return Step::advanced;
    }
  }
  body_offset_ = 0;
  bodies_.pop_front();
  send_position();
  return Step::advanced;
}

/// A body goes only when the events that have settled its messages are durable on the follower.
Comparison::Step Comparison::finish_bodies() {
  const bool troubled = !theirs_.trouble.empty();
  const bool damaged = catalog_.damaged_anywhere || !catalog_.damaged_queues.empty();
  bool synced = troubled;
  auto theirs = theirs_.body_sizes.lower_bound(body_cursor_);
  for (size_t n = 0; n < kComparedEntriesPerStep && theirs != theirs_.body_sizes.end(); ++n) {
    const auto [id, size] = *theirs++;
    if (catalog_.body_sizes.contains(id)) continue;
    if (!std::exchange(synced, true)) writer_.add({.kind = ChangeKind::sync});
    Change removal = Change::about_body(ChangeKind::remove_body, {id, size});
    if (damaged || catalog_.damaged_bodies.contains(id)) removal.flags = Change::kKeepOriginal;
    writer_.add(removal);
  }
  if (theirs != theirs_.body_sizes.end()) {
    body_cursor_ = theirs->first;
    if (!writer_.empty()) writer_.send();
    return Step::advanced;
  }
  if (!troubled) writer_.add({.kind = ChangeKind::compared});
  stage_ = troubled ? Stage::stopped : Stage::live;
  bytes_to_copy_ = 0;
  is_live() ? send_position() : writer_.send();
  return Step::advanced;
}

}  // namespace tarry
