#include "broker/moves/trashes.h"

#include <algorithm>

#include "broker/core.h"
#include "broker/moves/desk.h"
#include "broker/vhost/holding.h"
#include "broker/wording.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

constexpr std::array kTrashParts{TrashKind::dropped, TrashKind::discarded};
constexpr uint32_t kCalmSweepMs = 1000, kBusySweepMs = 50, kTrashesPerSweepMs = 100;
// Each has files of its own, however few its messages are.
constexpr size_t kTrashesWithoutQueueMax = 1000;
constexpr const char* kTooManyTrashes =
    "the trash keeps the messages of at most 1000 deleted queues";
constexpr uint32_t kFormatOfDuplicates = 16, kFormatOfExceptions = 18;
// A message that is on its way into an empty trash, or a redrive out of it, is done long before.
constexpr uint64_t kEmptyTrashMs = 60'000;

QueueIdentity identity_of_part(QueueIdentity trash, TrashKind kind) {
  if (kind != TrashKind::dropped) trash.max_priority = kDuplicatesLane;
  return trash;
}

std::optional<definition::StoredTrash> stored_trash_of(const QueueIdentity& trash,
                                                       const std::string& value) {
  const auto table = definition::open_value(value);
  if (!table) return std::nullopt;
  return definition::object_from<definition::StoredTrash>(std::array{trash.vhost, trash.name},
                                                          *table);
}

/// Returns nothing if they are too many to be stored. It needs the registry's lock.
std::optional<std::vector<BindingSpec>> bindings_of(const Vhost& vhost, const QueueEntry& queue) {
  constexpr size_t kBindingsMax = 256, kBindingBytesMax = 16 << 10;
  const auto self = Destination::to_queue(queue.handle->id, queue.identity().name);
  std::vector<BindingSpec> bindings;
  size_t bytes = 0;
  for (const std::string& source : queue.sources.view()) {
    const Exchange* exchange = vhost.find_exchange(source);
    for (BindingCursor cursor; exchange;) {
      std::vector<Binding> some = exchange->bindings_to(self, cursor, kBindingsMax);
      if (some.empty()) break;
      for (Binding& one : some) {
        bytes += source.size() + one.key.size() + one.arguments.encode().size();
        bindings.push_back({source, self.name, one.key, true, std::move(one.arguments)});
      }
      if (bindings.size() > kBindingsMax || bytes > kBindingBytesMax) return std::nullopt;
    }
  }
  return bindings;
}

}  // namespace

Trashes::Trashes(Core& core)
    : core_(core), bounds_(core.options.trash), room_(core.store, bounds_.bytes) {}

// -- Finding

std::vector<Trashes::Handle> Trashes::find(const std::string& vhost,
                                           const std::string& name) const {
  const std::lock_guard lock(mutex_);
  std::vector<Handle> found;
  const auto entry = entries_.find({vhost, name});
  if (entry == entries_.end()) return found;
  for (const Handle& part : entry->second.parts) {
    if (part) found.push_back(part);
  }
  return found;
}

std::vector<Trashes::Handle> Trashes::stored_in(const std::string& vhost) const {
  const std::lock_guard lock(mutex_);
  std::vector<Handle> found;
  for (auto it = stored_.lower_bound({vhost, ""}); it != stored_.end() && it->first.first == vhost;
       ++it) {
    const Entry& entry = *it->second;
    const uint64_t dropped = entry.count(TrashKind::dropped);
    if (dropped > 0) found.push_back(entry.parts[0]);
    if (entry.messages() > dropped) found.push_back(entry.parts[1]);
  }
  return found;
}

uint64_t Trashes::messages_in(const std::string& vhost) const {
  const std::lock_guard lock(mutex_);
  uint64_t count = 0;
  for (auto it = entries_.lower_bound({vhost, ""}); it != entries_.end(); ++it) {
    if (it->first.first != vhost) break;
    count += it->second.messages();
  }
  return count;
}

std::optional<definition::StoredTrash> Trashes::deleted_queue(const std::string& vhost,
                                                              const std::string& name) const {
  const std::lock_guard lock(mutex_);
  const auto entry = stored_.find({vhost, name});
  if (entry == stored_.end()) return std::nullopt;
  return stored_trash_of(entry->second->identity, entry->second->stored);
}

std::optional<BegunDeletion> Trashes::interrupted_deletion(const QueueIdentity& queue) const {
  const std::lock_guard lock(mutex_);
  return entries_.contains({queue.vhost, queue.name}) ? deletions_.interrupted(queue)
                                                      : std::nullopt;
}

std::vector<TrashFinding> Trashes::findings_in(const std::string& vhost) const {
  const std::lock_guard lock(mutex_);
  std::vector<TrashFinding> found;
  deletions_.list(vhost, found);
  // The crash may have come before any message had left its queue.
  std::erase_if(found, [&](const TrashFinding& one) {
    const auto entry = entries_.find({vhost, one.queue});
    return entry == entries_.end() || entry->second.count(TrashKind::discarded) == 0;
  });
  losses_.list(vhost, found);
  return found;
}

Trashes::Entry* Trashes::find_by_id(QueueId id) const {
  const auto found = by_id_.find(owner_id(id).value);
  return found == by_id_.end() ? nullptr : found->second;
}

// -- The life of a trash

Trashes::Entry& Trashes::add(QueueId id, const QueueIdentity& owner) {
  Entry& entry = entries_[{owner.vhost, owner.name}];
  entry.id = id;
  entry.identity = {.vhost = owner.vhost,
                    .name = owner.name,
                    .type = QueueType::trash,
                    .durable = owner.durable,
                    .holds_for = owner.holds_for};
  entry.used_ms = core_.clock.wall_now().floor_ms();
  by_id_[id.value] = &entry;
  return entry;
}

void Trashes::set_stored(Entry& entry, std::string value) {
  entry.stored = std::move(value);
  entry.claim.set(entry.stored.size());
  const auto trash = stored_trash_of(entry.identity, entry.stored);
  entry.was_temporary = trash && (trash->queue.declare.auto_delete ||
                                  trash->queue.declare.arguments.find("x-expires") != nullptr);
  stored_[{entry.identity.vhost, entry.identity.name}] = &entry;
}

Trashes::Handle Trashes::open(const Vhost& vhost, QueueId trash) {
  const std::lock_guard lock(mutex_);
  Entry* entry = find_by_id(trash);
  if (!entry) {
    const auto owner = vhost.by_id.find(owner_id(trash));
    if (owner == vhost.by_id.end()) return nullptr;
    entry = &add(owner->first, owner->second->identity);
    entry->owner = owner->second;
  }
  if (!entry->stored.empty()) entry->used_ms = core_.clock.wall_now().floor_ms();
  const TrashKind kind = trash_kind(trash);
  Handle& part = entry->part(kind);
  if (!part) {
    QueueShard& home = *core_.queue_shards[core_.shard_index_of(entry->id)];
    part = home.create(trash_id(entry->id, kind), identity_of_part(entry->identity, kind), {});
  }
  return part;
}

void Trashes::recover(QueueId id, const QueueIdentity& of, const Handle& owner, std::string stored,
                      const std::vector<QueueId>& directories, Origins& origins) {
  const auto exists = [&](TrashKind kind) {
    return std::ranges::binary_search(directories, trash_id(id, kind).value, {}, &QueueId::value);
  };
  if (stored.empty() && std::ranges::none_of(kTrashParts, exists)) return;
  std::unique_lock lock(mutex_);
  Entry& entry = add(id, of);
  entry.owner = owner;
  if (!stored.empty()) set_stored(entry, std::move(stored));
  for (const TrashKind kind : kTrashParts) {
    if (!exists(kind)) continue;
    lock.unlock();  // The trash reports what it finds.
    Handle part = core_.queue_shards[core_.shard_index_of(id)]->recover(
        trash_id(id, kind), identity_of_part(entry.identity, kind), {}, origins);
    lock.lock();
    entry.part(kind) = std::move(part);
  }
  begin_sweeping(lock);
}

void Trashes::pass_failed_jobs(const QueueIdentity& heir, QueueId id) {
  DefinitionBatch batch;
  std::unique_lock lock(mutex_);
  if (stored_.empty() || !heir.durable) return;
  if (const auto found = stored_.find({heir.vhost, heir.name}); found != stored_.end())
    core_.failed_jobs.move(trash_id(found->second->id), id, batch);
  lock.unlock();
  if (!batch.empty()) core_.write(std::move(batch), [] {});
}

void Trashes::adopt(const Handle& queue) {
  const std::lock_guard lock(mutex_);
  if (stored_.empty()) return;
  const auto found = stored_.find({queue->identity.vhost, queue->identity.name});
  if (found == stored_.end()) return;
  Entry& entry = *found->second;
  entry.owner = queue;
  entry.owner_is_told = false;
  by_id_[queue->id.value] = &entry;
  for (const Handle& part : entry.parts) {
    // It reports at the end of the turn that this asks for.
    if (part) part->shard().post([part] { part->trim_trash(); });
  }
}

void Trashes::release(const Vhost& vhost, const QueueEntry& queue, DefinitionBatch& batch) {
  const std::lock_guard lock(mutex_);
  const bool is_erased = vhost.deleted || queue.handle->figures().erased;
  if (is_erased) losses_.forget(vhost.name, queue.identity().name);
  deletions_.end(queue.identity(), batch);
  Entry* entry = find_by_id(queue.handle->id);
  if (!entry) return;
  if (entry->id != queue.handle->id) by_id_.erase(queue.handle->id.value);
  entry->owner = nullptr;
  const bool is_stored = !entry->stored.empty();
  if (!is_erased && queue.stored() && entry->messages() > 0) {
    set_stored(*entry, definition::trash_value(entry->id, queue, bindings_of(vhost, queue),
                                               core_.may_use_format(kFormatOfExceptions)));
    batch.puts.emplace_back(definition::trash_key(vhost.name, entry->identity.name), entry->stored);
    core_.failed_jobs.move(queue.handle->id, trash_id(entry->id), batch);
    entry->used_ms = core_.clock.wall_now().floor_ms();
  } else if (is_erased || !is_stored) {
    if (const uint64_t dropped = entry->count(TrashKind::dropped)) {
      log_for("broker")->warn("{} is deleted, and with it {} message(s) in its trash",
                              queue_named(entry->identity.name, vhost.name), dropped);
    }
    erase(*entry, batch);
  }
}

bool Trashes::erase_one(const std::string& vhost, DefinitionBatch& batch) {
  const std::lock_guard lock(mutex_);
  losses_.forget(vhost);
  const auto first = stored_.lower_bound({vhost, ""});
  if (first == stored_.end() || first->first.first != vhost) return false;
  erase(*first->second, batch);
  return true;
}

void Trashes::erase(Entry& entry, DefinitionBatch& batch) {
  const Name name{entry.identity.vhost, entry.identity.name};
  core_.failed_jobs.move(trash_id(entry.id), {}, batch);
  if (stored_.erase(name) > 0)
    batch.erases.push_back(definition::trash_key(name.first, name.second));
  for (const TrashKind kind : kTrashKinds) room_.set(trash_id(entry.id, kind), kind, name.first, 0);
  for (Handle& part : entry.parts) {
    if (!part) continue;
    if (entry.identity.durable)
      batch.puts.emplace_back(definition::tombstone_key(part->id), definition::tombstone_value());
    end_internal_queue(core_, std::move(part), true);
  }
  by_id_.erase(entry.id.value);
  if (entry.owner) by_id_.erase(entry.owner->id.value);
  entries_.erase(name);
}

// -- What the queues ask

/// While writes fail on a disk that has room, the queues hold their messages for the trash.
const char* Trashes::why_closed(TrashKind kind) {
  if (bounds_.bytes == 0 || (kind != TrashKind::dropped && !bounds_.keeps_discarded))
    return kTrashIsOff;
  if (kind == TrashKind::duplicate && !core_.may_use_format(kFormatOfDuplicates))
    return "the trash needs tarrymqctl cluster finish-upgrade";
  Store& store = core_.store;
  if (store.refuses_appends() &&
      store.poll_free_bytes() < std::max(store.options().disk_free_min_bytes, kTrashRoomBytesMin))
    return "the disk is full";
  return nullptr;
}

uint64_t Trashes::room_for(const QueueIdentity& queue, TrashKind kind) {
  const std::lock_guard lock(mutex_);
  const auto entry = entries_.find({queue.vhost, queue.name});
  const QueueId id = entry == entries_.end() ? QueueId{} : entry->second.id;
  return room_.potential_of(trash_id(id, kind), kind, queue.vhost);
}

TrashBounds Trashes::bounds_of(QueueId trash, uint8_t lane) {
  const std::lock_guard lock(mutex_);
  const Entry* entry = find_by_id(trash);
  if (!entry) return {room_.total(), bounds_.age_ms};
  return {room_.bound_of(trash, trash_kind(trash, lane), entry->identity.vhost), bounds_.age_ms};
}

void Trashes::report(QueueId trash, uint8_t lane, const TrashReport& report) {
  std::unique_lock lock(mutex_);
  Entry* entry = find_by_id(trash);
  if (!entry || entry->id != owner_id(trash)) return;
  const TrashKind kind = trash_kind(trash, lane);
  TrashReport& content = entry->contents[size_t(kind)];
  if (std::exchange(entry->owner_is_told, true) && content == report) return;
  const QueueIdentity& its = entry->identity;
  DefinitionBatch batch{.puts = {}, .erases = {}, .is_expendable = true};
  if (kind == TrashKind::discarded && deletions_.interrupted(its)) {
    // Somebody has seen to these messages, or they are gone.
    const bool is_taken = report.messages + report.too_old + report.pushed_out < content.messages;
    const bool is_over =
        report.too_old > 0 && deletions_.interrupted(its)->removed_ms + bounds_.age_ms <=
                                  core_.clock.wall_now().floor_ms();
    if (is_taken || is_over || (report.messages == 0 && content.messages > 0))
      deletions_.end(its, batch);
  }
  room_.set(trash, kind, its.vhost, report.bytes);
  content = {report.messages, report.bytes, report.oldest_ms};
  if (!entry->stored.empty() && report.messages == 0)
    entry->used_ms = core_.clock.wall_now().floor_ms();
  TrashReport whole{.messages = entry->count(TrashKind::dropped)};
  whole.discarded = entry->messages() - whole.messages;
  for (const TrashReport& one : entry->contents) whole.bytes += one.bytes;
  const Handle owner = entry->owner;
  if (kind != TrashKind::dropped) {  // To have kept these for the whole time is all that was owed.
    lose(its, TrashLoss::removed, report.removed_out, kTrashIsFull);
    lose(its, kind == TrashKind::discarded ? TrashLoss::discarded : TrashLoss::duplicate,
         report.pushed_out - report.removed_out, kTrashIsFull);
  } else if (owner) {
    whole.too_old = report.too_old;
    whole.pushed_out = report.pushed_out;
  } else {
    lose(its, TrashLoss::dropped, report.too_old, kTooOldForTrash);
    lose(its, TrashLoss::dropped, report.pushed_out, kTrashIsFull);
  }
  if (!batch.empty()) core_.write(std::move(batch), {});
  begin_sweeping(lock);
  if (owner) owner->note_trash(whole);
}

void Trashes::note_loss(const QueueIdentity& queue, TrashLoss loss, uint64_t count,
                        const char* why) {
  std::unique_lock lock(mutex_);
  lose(queue, loss, count, why);
  begin_sweeping(lock);
}

void Trashes::store_deletion(QueueId id, const QueueIdentity& queue, BegunDeletion deletion,
                             bool was_interrupted, std::function<void()> then) {
  DefinitionBatch batch{.puts = {}, .erases = {}, .is_expendable = true};
  const std::lock_guard lock(mutex_);  // It keeps the order of the writes.
  deletions_.begin(id, queue, deletion, was_interrupted, batch);
  core_.write(std::move(batch), std::move(then));
}

// -- Keeping the bounds

void Trashes::lose(const QueueIdentity& queue, TrashLoss loss, uint64_t count, const char* why) {
  losses_.add(queue.vhost, queue.name, loss, count, why, core_.clock.wall_now().floor_ms());
}

void Trashes::lose_all(const Entry& entry, const char* why) {
  lose(entry.identity, TrashLoss::dropped, entry.count(TrashKind::dropped), why);
  lose(entry.identity, entry.was_temporary ? TrashLoss::discarded : TrashLoss::removed,
       entry.count(TrashKind::discarded), why);
  lose(entry.identity, TrashLoss::duplicate, entry.count(TrashKind::duplicate), why);
}

/// Returns the stored trashes that are empty, and those that are too many. The small ones go first.
/// The temporary queues of a vhost count like a vhost of their own, so that however many of them
/// expire, they leave a share to the queues that somebody has deleted.
std::vector<Trashes::Entry*> Trashes::obsolete() {
  const uint64_t now_ms = core_.clock.wall_now().floor_ms();
  std::vector<Entry*> found, alone;
  for (const auto& [name, entry] : stored_) {
    if (entry->messages() == 0 && entry->used_ms + kEmptyTrashMs <= now_ms)
      found.push_back(entry);
    else if (!entry->owner)
      alone.push_back(entry);
  }
  if (alone.size() <= kTrashesWithoutQueueMax) return found;
  std::vector<Entry*> kept = alone;
  const auto rank = [](const Entry* entry) {
    // The age comes from the messages, so it survives a restart. It is unknown while they are read.
    uint64_t since_ms = UINT64_MAX;
    for (const TrashReport& one : entry->contents) {
      if (one.oldest_ms != 0) since_ms = std::min(since_ms, one.oldest_ms);
    }
    return std::tuple(entry->jobs(), entry->count(TrashKind::dropped), entry->messages() > 0,
                      since_ms, entry->id.value);
  };
  keep_fairly(
      kept, kTrashesWithoutQueueMax,
      [](const Entry* entry) {
        return std::pair(std::string_view(entry->identity.vhost), entry->was_temporary);
      },
      [&](const Entry* one, const Entry* other) { return rank(one) > rank(other); });
  std::ranges::sort(kept);
  std::ranges::copy_if(alone, std::back_inserter(found),
                       [&](Entry* entry) { return !std::ranges::binary_search(kept, entry); });
  return found;
}

/// It must run on a shard, and unlocks.
void Trashes::begin_sweeping(std::unique_lock<std::mutex>& lock) {
  const bool begins = needs_sweeps() && !std::exchange(sweeping_, true);
  lock.unlock();
  if (begins) core_.desk()->run_later(kBusySweepMs, [this] { sweep(); });
}

/// Runs for as long as any trash has messages or is stored, so that a trash needs no timer and can
/// sleep.
void Trashes::sweep() {
  std::unique_lock lock(mutex_);
  const uint64_t now_ms = core_.clock.wall_now().floor_ms();
  losses_.tidy(now_ms);
  const bool is_calm = room_.divide();
  sweeping_ = needs_sweeps();
  if (!sweeping_) return;
  std::vector<Handle> beyond;
  for (auto& [name, entry] : entries_) {
    for (const TrashKind kind : kTrashKinds) {
      const Handle& trash = entry.part(kind);
      const TrashReport& content = entry.contents[size_t(kind)];
      if (trash && content.bytes > 0 &&
          (content.bytes > room_.bound_of(trash->id, kind, name.first) ||
           (content.oldest_ms != 0 && content.oldest_ms + bounds_.age_ms <= now_ms)))
        beyond.push_back(trash);
    }
  }
  const uint32_t pause_ms = (is_calm ? kCalmSweepMs : kBusySweepMs) +
                            static_cast<uint32_t>(entries_.size() / kTrashesPerSweepMs);
  const bool has_obsolete = !obsolete().empty();
  lock.unlock();
  for (const Handle& trash : beyond) trash->trim_trash();
  core_.desk()->run_later(pause_ms, [this] { sweep(); });
  if (!has_obsolete) return;
  Registry::Lock names(core_.registry.mutex);
  DefinitionBatch batch;
  lock.lock();
  for (Entry* entry : obsolete()) {
    lose_all(*entry, kTooManyTrashes);
    erase(*entry, batch);
  }
  lock.unlock();
  core_.commit(names, std::move(batch));
}

}  // namespace tarry
