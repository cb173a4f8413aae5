#include "storage/replication/change_log.h"

#include <algorithm>
#include <chrono>
#include <condition_variable>
#include <utility>

#include "storage/commit/barrier.h"
#include "storage/log/store_context.h"
#include "storage/replication/definition_changes.h"
#include "storage/replication/follower_feed.h"
#include "storage/replication/loss_mark.h"
#include "storage/rocksdb/definition_reader.h"
#include "storage/segment/staged_acks.h"
#include "storage/wipe/wiper.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

ChangeCatalog::Segment* ChangeCatalog::find(const SegmentKey& key, uint64_t incarnation) {
  const auto found = segments.find(key);
  const bool matches = found != segments.end() && found->second.extent.incarnation == incarnation;
  return matches ? &found->second : nullptr;
}

bool ChangeCatalog::reserve(const SegmentFiles& files) {
  Segment* segment = find(files.key(), files.incarnation());
  return segment != nullptr && segment->readers == 0 && !std::exchange(segment->reserved, true);
}

Change change_of(ChangeKind kind, const SegmentFiles& files, uint32_t offset, uint8_t flags) {
  if (files.takes_body_files()) flags |= Change::kBodyFiles;
  return {kind, flags, files.key(), files.incarnation(), offset};
}

ChangeLog::ChangeLog(Parts parts, const ChangeSourceOptions& options)
    : parts_(std::move(parts)), options_(options), gate_(*options.clock) {}

std::unique_ptr<ChangeFeed> ChangeLog::open_feed(const std::string& member,
                                                 std::shared_ptr<ChangeChannel> channel) {
  auto feed = std::make_unique<FollowerFeed>(*this, member, std::move(channel));
  const std::lock_guard lock(mutex_);
  if (FollowerFeed* earlier = std::exchange(members_[member].feed, feed.get())) earlier->end();
  return feed;
}

uint64_t ChangeLog::wait_for(std::vector<std::string> members, bool hold) {
  return gate_.wait_for(std::move(members), hold);
}

void ChangeLog::forget(const std::string& member) {
  const std::lock_guard lock(mutex_);
  const auto found = members_.find(member);
  if (found == members_.end() || found->second.feed != nullptr || gate_.waits_for(member)) return;
  members_.erase(found);
  gate_.forget(member);
}

FollowerProgress ChangeLog::progress(const std::string& member) const {
  const PassGate::Lag lag = gate_.lag_of(member);
  FollowerProgress progress;
  progress.acknowledged = lag.acknowledged;
  progress.lag_bytes = lag.bytes;
  progress.lag_ms = lag.ms;
  const std::lock_guard lock(mutex_);
  const auto found = members_.find(member);
  progress.wipe = wipe_state_of(found == members_.end() ? nullptr : &found->second);
  if (found == members_.end()) return progress;
  progress.copied_bytes = found->second.copied_bytes;
  if (found->second.feed != nullptr) found->second.feed->describe(progress);
  return progress;
}

void ChangeLog::hurry() {
  const std::lock_guard lock(mutex_);
  (void)send_offered(true);
}

/// Unless a later position is on its way, a frame without changes carries one.
void ChangeLog::when_led_after(Mark mark, Task task) {
  const std::lock_guard lock(mutex_);
  if (urgent_position_ <= mark) {
    ++offered_bytes_;
    (void)send_offered(true);
  }
  gate_.when_passed(mark + 1, this, std::move(task));
}

LocalDisk ChangeLog::local_disk() const {
  const StoreContext& store = parts_.context;
  LocalDisk disk{
      .commit_failure = parts_.barrier.alarm().failure(),
      .other_failure = store.read_alarm.failed_call(),
      .commit_ms = parts_.barrier.round_age_ms(),
      .other_ms = std::max(store.store_thread.task_age_ms(), store.body_thread.task_age_ms())};
  if (disk.other_failure.empty()) disk.other_failure = store.bodies->recent_failure();
  if (disk.other_failure.empty() && options_.clock->steady_now() < copy_fails_until_.load())
    disk.other_failure = "cannot read the data that a follower lacks";
  return disk;
}

void ChangeLog::found_segment(std::shared_ptr<SegmentFiles> files, const SegmentExtent& extent,
                              uint32_t footer_bytes) {
  const SegmentKey key = files->key();
  files->records_end = extent.records_end;
  // Only a leader's start verifies the events. A follower's looks at the size of their log.
  const Journal& journal = parts_.barrier.journal();
  const uint32_t acks_end = is_starting_ ? journal.manifest().end_of({key, true}) : 0;
  if (extent.acks_end < acks_end) {
    log_for("storage")->error("{} has lost its events from byte {} to {}", files->acks().path(),
                              extent.acks_end, acks_end);
    found_damage(key.queue_id);
  }
  const std::lock_guard lock(mutex_);
  catalog_.segments[key] = {
      .files = std::move(files), .extent = extent, .footer_bytes = footer_bytes, .found = true};
}

void ChangeLog::begin_manifest(uint64_t definitions) {
  is_starting_ = false;
  Manifest::Ends ends;
  std::unique_lock lock(mutex_);
  for (const auto& [key, segment] : catalog_.segments) {
    if (segment.files->records().on_disk()) ends[{key, false}] = segment.extent.records_end;
    if (segment.files->acks().on_disk()) ends[{key, true}] = segment.extent.acks_end;
  }
  lock.unlock();
  parts_.barrier.begin_manifest({{options_.epoch, PassGate::kFound}, definitions}, std::move(ends));
}

void ChangeLog::found_body(BodyReference body) {
  const std::lock_guard lock(mutex_);
  catalog_.body_sizes[body.id] = body.size;
}

void ChangeLog::found_damage(uint64_t queue_id) {
  const std::lock_guard lock(mutex_);
  catalog_.damaged_queues.insert(queue_id);
}

void ChangeLog::found_damage_anywhere() {
  const std::lock_guard lock(mutex_);
  catalog_.damaged_anywhere = true;
}

std::string ChangeLog::yield_if_damaged() {
  const std::lock_guard lock(mutex_);
  const bool damaged = catalog_.damaged_anywhere || !catalog_.damaged_queues.empty();
  // Without the mark, nodes that are all damaged would yield to each other for ever.
  if (!damaged || !options_.yields_if_damaged || has_loss_mark(parts_.files, parts_.data_dir) ||
      set_loss_mark(parts_.files, parts_.data_dir))
    return {};
  return "its files are damaged, and another node may have them intact";
}

ChangeLog::Fetch ChangeLog::fetch(const Change& wanted, uint32_t bytes,
                                  const std::set<std::string>& useless) {
  const std::lock_guard lock(mutex_);
  for (auto& [name, member] : members_) {
    if (member.feed != nullptr && member.feed->can_fetch() && !useless.contains(name))
      return {name, member.feed->fetch(wanted, bytes)};
  }
  const auto may_come = [&](const std::string& name) {
    const auto found = members_.find(name);
    return !useless.contains(name) && (found == members_.end() || found->second.feed == nullptr ||
                                       found->second.feed->is_comparing());
  };
  const auto awaited = gate_.awaited();
  return {{}, {}, !awaited || std::ranges::any_of(*awaited, may_come)};
}

void ChangeLog::gave_up_records(const SegmentKey& segment) {
  const std::lock_guard lock(mutex_);
  catalog_.damaged_segments.insert(segment);
}

void ChangeLog::gave_up_body(BodyReference body) {
  const std::lock_guard lock(mutex_);
  catalog_.damaged_bodies.insert(body.id);
}

ByteSpan ChangeLog::keep_for_round(ByteSpan bytes) {
  return round_bytes_.emplace_back(bytes.begin(), bytes.end());
}

void ChangeLog::stream_written(const std::shared_ptr<SegmentFiles>& files, bool ack_log,
                               uint64_t offset) {
  const LogStream& stream = ack_log ? files->acks() : files->records();
  const uint8_t flags = ack_log ? Change::kAckLog : stream.uses_pool() ? Change::kPooled : 0;
  stream.visit_added(offset, [&](uint64_t at, ByteSpan bytes, bool owned) {
    // The only owned pieces are skip records, which do not count until something follows them.
    const auto all_flags = static_cast<uint8_t>(owned ? flags : flags | Change::kEndsRecord);
    round_.push_back({change_of(ChangeKind::write, *files, static_cast<uint32_t>(at), all_flags),
                      owned ? keep_for_round(bytes) : bytes, &files});
  });
}

void ChangeLog::footer_written(const std::shared_ptr<SegmentFiles>& files, uint32_t offset,
                               ByteSpan footer) {
  round_.push_back({change_of(ChangeKind::footer, *files, offset), keep_for_round(footer), &files});
}

void ChangeLog::segment_removed(const std::shared_ptr<SegmentFiles>& files) {
  round_.push_back({change_of(ChangeKind::remove_segment, *files), {}, &files});
}

void ChangeLog::catalog_and_offer(const RoundChange& one) {
  const Change& change = one.change;
  if (change.kind == ChangeKind::remove_segment) {
    catalog_.segments.erase(change.segment);
    Change removal = change;
    if (catalog_.damaged_segments.contains(change.segment)) removal.flags |= Change::kKeepOriginal;
    return offer(removal, {});
  }
  ChangeCatalog::Segment& segment = catalog_.segments[change.segment];
  if (!segment.files) {
    segment.files = *one.files;
    segment.extent.incarnation = change.incarnation;
    segment.serial = ++catalog_.last_serial;
  }
  SegmentExtent& extent = segment.extent;
  const auto bytes = static_cast<uint32_t>(one.payload.size());
  if (change.kind == ChangeKind::footer) {
    extent.records_end = change.offset;
    extent.sealed = true;
    segment.footer_bytes = bytes;
  } else if (change.has(Change::kAckLog)) {
    extent.acks_end = change.offset + bytes;
    extent.acks_digest = extend_digest(extent.acks_digest, one.payload);
  } else if (change.has(Change::kEndsRecord)) {
    segment.files->records_end = extent.records_end = change.offset + bytes;
  }
  offer(change, one.payload, segment.serial);
}

uint64_t ChangeLog::end_round(uint64_t awaited, bool urgent) {
  if (round_.empty() && awaited == 0) return 0;
  const std::lock_guard lock(mutex_);
  const bool has_changes = !round_.empty();
  urgent = (urgent && has_changes) || awaited > urgent_position_;
  if (!has_changes && !urgent) return 0;
  for (const RoundChange& one : round_) catalog_and_offer(one);
  const uint64_t position = send_offered(urgent);
  round_.clear();
  round_bytes_.clear();
  return has_changes ? position : 0;
}

void ChangeLog::offer(const Change& change, ByteSpan payload, uint64_t serial) {
  offered_bytes_ += kChangeHeadBytes + payload.size();
  for (auto& [name, member] : members_) {
    if (member.feed != nullptr) member.feed->offer(change, payload, serial);
  }
}

uint64_t ChangeLog::send_offered(bool urgent) {
  const uint64_t position = gate_.advance(std::exchange(offered_bytes_, 0));
  if (urgent) urgent_position_ = position;
  for (auto& [name, member] : members_) {
    if (member.feed != nullptr) member.feed->send_offered(position, urgent);
  }
  return position;
}

void ChangeLog::definitions_written(const std::string& batch) {
  const std::vector<std::byte> changes = encode_definition_batch(batch);
  const std::lock_guard lock(mutex_);
  offer({.kind = ChangeKind::definitions}, changes);
  definitions_position_ = send_offered(true);
}

void ChangeLog::probe_followers() {
  constexpr int64_t kHangMs = 2000;
  const LocalDisk disk = local_disk();
  if (!parts_.definitions || (disk.commit_failure.empty() && disk.other_ms < kHangMs)) return;
  std::vector<std::byte> erase;  // No definition has the empty key.
  encode_definition_change(erase, {{&definition_keys::kPrefix, 1}, std::nullopt});
  const std::lock_guard lock(mutex_);
  offer({.kind = ChangeKind::definitions}, erase);
  (void)send_offered(true);
}

void ChangeLog::when_definitions_passed(Task task) {
  const std::lock_guard lock(mutex_);
  gate_.when_passed(definitions_position_, this, std::move(task));
}

bool ChangeLog::awaited_follower_is_behind() const {
  constexpr size_t kQueuedBytesMax = size_t{8} << 20;
  return std::ranges::any_of(members_, [this](const auto& named) {
    const FollowerFeed* feed = named.second.feed;
    return feed != nullptr && feed->queued_bytes() > kQueuedBytesMax &&
           gate_.waits_for(named.first);
  });
}

void ChangeLog::wait_for_followers(std::unique_lock<std::mutex>& lock) const {
  constexpr int kPausesMax = 1000;  // A follower that takes nothing is dropped meanwhile.
  std::condition_variable pause;    // A channel does not say when it has room again.
  for (int n = 0; n < kPausesMax && !parts_.manual && awaited_follower_is_behind(); ++n)
    pause.wait_for(lock, std::chrono::milliseconds(1));
}

void ChangeLog::body_written(BodyReference body, uint32_t offset, ByteSpan bytes) {
  std::unique_lock lock(mutex_);
  wait_for_followers(lock);
  if (offset + bytes.size() == body.size) catalog_.body_sizes[body.id] = body.size;
  offer(Change::about_body(ChangeKind::body, body, offset), bytes);
  (void)send_offered(false);
}

void ChangeLog::body_removed(BodyReference body) {
  const std::lock_guard lock(mutex_);
  catalog_.body_sizes.erase(body.id);
  Change removal = Change::about_body(ChangeKind::remove_body, body);
  if (catalog_.damaged_bodies.contains(body.id)) removal.flags = Change::kKeepOriginal;
  offer(removal, {});
  (void)send_offered(false);
}

void ChangeLog::queue_removed(uint64_t queue_id) {
  const std::lock_guard lock(mutex_);
  auto& segments = catalog_.segments;
  segments.erase(segments.lower_bound({queue_id, 0, 0}),
                 segments.upper_bound({queue_id, UINT8_MAX, UINT32_MAX}));
  offer({.kind = ChangeKind::remove_queue, .segment = {.queue_id = queue_id}}, {});
  (void)send_offered(false);
}

bool ChangeLog::begin_punch(const SegmentFiles& files) {
  const std::lock_guard lock(mutex_);
  return catalog_.reserve(files);
}

void ChangeLog::acks_staged(const SegmentFiles& files, uint64_t offset, ByteSpan bytes,
                            bool may_wait) {
  std::unique_lock lock(mutex_);
  if (may_wait) wait_for_followers(lock);
  const ChangeCatalog::Segment* segment = catalog_.find(files.key(), files.incarnation());
  if (segment == nullptr) return;
  offer(change_of(ChangeKind::stage_acks, files, static_cast<uint32_t>(offset)), bytes,
        segment->serial);
  (void)send_offered(false);
}

void ChangeLog::end_rewrite(const StagedAcks& staged, bool installed, bool old_log_was_damaged) {
  const std::lock_guard lock(mutex_);
  const SegmentFiles& files = *staged.segment();
  ChangeCatalog::Segment* segment = catalog_.find(files.key(), files.incarnation());
  if (segment == nullptr) return;
  segment->reserved = false;
  if (!installed) return;
  segment->extent.acks_end = static_cast<uint32_t>(staged.end());
  segment->extent.acks_digest = staged.digest();
  const bool damaged = old_log_was_damaged || catalog_.damaged_segments.contains(files.key());
  offer(change_of(ChangeKind::replace_acks, files, segment->extent.acks_end,
                  damaged ? Change::kKeepOriginal : 0),
        {}, segment->serial);
  (void)send_offered(false);
}

void ChangeLog::end_punch(const SegmentFiles& files, const std::vector<OrdinalRun>& gone) {
  const std::lock_guard lock(mutex_);
  ChangeCatalog::Segment* segment = catalog_.find(files.key(), files.incarnation());
  if (segment == nullptr) return;
  segment->reserved = false;
  if (gone.empty() || catalog_.damaged_segments.contains(files.key())) return;
  segment->holes = gone;
  offer(change_of(ChangeKind::punch, files), std::as_bytes(std::span(gone)), segment->serial);
  (void)send_offered(false);
}

// -- Wipes

void ChangeLog::expect_wipe(uint64_t note, bool is_done) {
  const std::lock_guard lock(mutex_);
  wipe_note_ = note;
  is_wiped_ = is_done;
  wipe_states_ = std::make_shared<bool>();
}

std::weak_ptr<void> ChangeLog::wipe_states_hold() const {
  const std::lock_guard lock(mutex_);
  return wipe_states_;
}

std::string_view ChangeLog::wipe_state() const { return parts_.context.wiper->status().state; }

std::string_view ChangeLog::wipe_state_of(const Member* member) const {
  if (wipe_note_ == 0) return kWipeDone;
  if (member == nullptr || !member->wipe) return kWipeUnknown;
  if (member->wipe->wipe_note() != wipe_note_) return kWipePending;
  return member->wipe->has(Change::kPartial) ? kWipeWaiting : kWipeDone;
}

bool ChangeLog::follower_needs_wipe() const {
  const std::lock_guard lock(mutex_);
  return std::ranges::any_of(members_, [](const auto& named) {
    return named.second.feed != nullptr && named.second.feed->needs_wipe();
  });
}

void ChangeLog::send_to_wiping(const Change& change, ByteSpan payload) {
  for (auto& [name, member] : members_) {
    if (member.feed != nullptr) member.feed->send_wipe(change, payload);
  }
}

void ChangeLog::begin_wipe() {
  const std::lock_guard lock(mutex_);
  send_to_wiping({.kind = ChangeKind::begin_wipe});
}

void ChangeLog::segment_wiped(const SegmentFiles& files, const std::vector<OrdinalRun>& gone) {
  const std::lock_guard lock(mutex_);
  const uint8_t flags = catalog_.damaged_segments.contains(files.key()) ? Change::kKeepOriginal : 0;
  send_to_wiping(change_of(ChangeKind::wipe_records, files, 0, flags),
                 std::as_bytes(std::span(gone)));
}

void ChangeLog::end_wipe(uint64_t note, bool is_complete) {
  const std::lock_guard lock(mutex_);
  is_wiped_ = is_complete && note == wipe_note_;
  send_to_wiping(Change::about_wipe(ChangeKind::end_wipe, note, is_complete));
}

}  // namespace tarry
