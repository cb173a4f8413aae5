#include "broker/moves/trashes.h"

#include <algorithm>

#include "broker/core.h"
#include "broker/moves/desk.h"
#include "broker/stored/formats.h"
#include "broker/wording.h"
#include "tarrymq/runtime/disk_space.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

// The trash gives way this long before the disk alarm.
constexpr uint64_t kTrashMarginBytes = uint64_t{64} << 20;
// To remove this much would end no alarm, and it may be all that there is to lose.
constexpr uint64_t kTrashRoomBytesMin = uint64_t{1} << 20;
// No disk loses this much space between two calm sweeps.
constexpr uint64_t kAmpleDiskBytes = uint64_t{4} << 30;
constexpr uint32_t kCalmSweepMs = 1000, kBusySweepMs = 50, kTrashesPerSweepMs = 100;

QueueIdentity trash_identity(const QueueIdentity& owner) {
  return {.vhost = owner.vhost,
          .name = owner.name,
          .type = QueueType::trash,
          .durable = owner.durable,
          .holds_for = owner.holds_for};
}

}  // namespace

Trashes::Trashes(Core& core)
    : core_(core), bounds_(core.options.trash), room_(bounds_.bytes), share_(bounds_.bytes) {}

Trashes::Handle Trashes::find(QueueId owner) const {
  const std::lock_guard lock(mutex_);
  const auto entry = entries_.find(owner.value);
  return entry == entries_.end() ? nullptr : entry->second.trash;
}

Trashes::Handle Trashes::open(const Handle& owner) {
  const std::lock_guard lock(mutex_);
  Entry& entry = entries_[owner->id.value];
  if (!entry.trash) {
    QueueShard& home = *core_.queue_shards[core_.shard_index_of(owner->id)];
    entry = {owner, home.create(trash_id(owner->id), trash_identity(owner->identity), {})};
  }
  return entry.trash;
}

void Trashes::recover(const Handle& owner, std::vector<std::pair<Origin, QueueId>>& origins) {
  QueueShard& home = *core_.queue_shards[core_.shard_index_of(owner->id)];
  std::unique_lock lock(mutex_);
  Entry& entry = entries_[owner->id.value] = {owner, nullptr};
  lock.unlock();  // The trash reports what it finds.
  Handle trash = home.recover(trash_id(owner->id), trash_identity(owner->identity), {}, origins);
  lock.lock();
  entry.trash = std::move(trash);
}

Trashes::Handle Trashes::take(QueueId owner) {
  const std::lock_guard lock(mutex_);
  const auto node = entries_.extract(owner.value);
  if (!node) return nullptr;
  used_.remove(node.mapped().vhost(), node.mapped().content.bytes);
  if (const uint64_t messages = node.mapped().content.messages) {
    const QueueIdentity& queue = node.mapped().owner->identity;
    log_for("broker")->warn("{} is deleted, and with it {} message(s) in its trash",
                            queue_named(queue.name, queue.vhost), messages);
  }
  return node.mapped().trash;
}

/// While writes fail on a disk that has room, the queues hold their messages for the trash.
const char* Trashes::why_closed() {
  if (bounds_.bytes == 0)
    return "the trash is turned off; to keep such messages, give the queue a dead-letter queue";
  if (!format_allows_) format_allows_ = static_cast<bool>(check_format(core_, kTrashFormat, ""));
  if (!format_allows_) return "the trash needs tarrymqctl cluster finish-upgrade";
  Store& store = core_.store;
  if (store.refuses_appends() &&
      store.poll_free_bytes() < std::max(store.options().disk_free_min_bytes, kTrashRoomBytesMin))
    return "the disk is full";
  return nullptr;
}

TrashBounds Trashes::bounds_of(QueueId trash) {
  const std::lock_guard lock(mutex_);
  const auto entry = entries_.find(owner_id(trash).value);
  if (entry == entries_.end()) return {room_, bounds_.age_ms};
  const Entry& own = entry->second;
  // The shares are as old as the last sweep, so room that is free by now counts too.
  const auto left_by = [&own](uint64_t room, uint64_t used) {
    return room - std::min(room, used - own.content.bytes);
  };
  return {std::max({std::min(own.share, share_), left_by(share_, used_.of(own.vhost())),
                    left_by(room_, used_.total())}),
          bounds_.age_ms};
}

void Trashes::report(QueueId trash, const TrashReport& report) {
  std::unique_lock lock(mutex_);
  const auto found = entries_.find(owner_id(trash).value);
  if (found == entries_.end()) return;
  Entry& entry = found->second;
  if (entry.content == report) return;
  used_.set(entry.vhost(), used_.of(entry.vhost()) - entry.content.bytes + report.bytes);
  entry.content = {report.messages, report.bytes, report.oldest_ms};
  const bool begins = used_.total() > 0 && !std::exchange(sweeping_, true);
  const Handle owner = entry.owner;
  lock.unlock();
  if (begins) core_.desk()->run_later(kBusySweepMs, [this] { sweep(); });
  owner->note_trash(report);
}

/// Sets room_, and returns the space that is free above the margin.
uint64_t Trashes::measure_room() {
  const uint64_t free_bytes = std::min(core_.store.poll_free_bytes(), kUnlimitedDiskBytes);
  const uint64_t reserved =
      core_.store.options().disk_free_min_bytes + std::min(kTrashMarginBytes, 2 * bounds_.bytes);
  // What was removed a moment ago is not free yet, and must not be removed a second time.
  used_lately_ = {used_.total(), used_lately_[0], used_lately_[1]};
  const uint64_t without_trash = free_bytes + std::ranges::max(used_lately_);
  room_ = std::min(bounds_.bytes,
                   std::max(without_trash - std::min(without_trash, reserved), kTrashRoomBytesMin));
  return free_bytes - std::min(free_bytes, reserved);
}

/// Divides the room among the vhosts, and each vhost's share among its queues.
void Trashes::divide_room() {
  share_ = used_.share_of(room_);
  std::map<std::string_view, std::vector<Entry*>> by_vhost;
  for (auto& [id, entry] : entries_) by_vhost[entry.vhost()].push_back(&entry);
  for (const auto& [vhost, own] : by_vhost) {
    std::vector<uint64_t> sizes;
    sizes.reserve(own.size());
    for (const Entry* entry : own) sizes.push_back(entry->content.bytes);
    const uint64_t share = fair_share(std::move(sizes), share_);
    for (Entry* entry : own) entry->share = share;
  }
}

/// Runs for as long as any trash has messages, so that a trash needs no timer and can sleep.
void Trashes::sweep() {
  std::unique_lock lock(mutex_);
  if (used_.total() == 0) {
    sweeping_ = false;
    used_lately_ = {};
    room_ = bounds_.bytes;
    return divide_room();
  }
  const bool is_calm = measure_room() > kAmpleDiskBytes && used_.total() == used_lately_[2];
  divide_room();
  const uint64_t now_ms = core_.clock.wall_now().floor_ms();
  std::vector<Handle> beyond;
  for (const auto& [id, entry] : entries_) {
    const TrashReport& content = entry.content;
    if (content.bytes > entry.share ||
        (content.oldest_ms != 0 && content.oldest_ms + bounds_.age_ms <= now_ms))
      beyond.push_back(entry.trash);
  }
  const uint32_t pause_ms = (is_calm ? kCalmSweepMs : kBusySweepMs) +
                            static_cast<uint32_t>(entries_.size() / kTrashesPerSweepMs);
  lock.unlock();
  for (const Handle& trash : beyond) trash->trim_trash();
  core_.desk()->run_later(pause_ms, [this] { sweep(); });
}

}  // namespace tarry
