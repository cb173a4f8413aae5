#include "broker/moves/trashes.h"

#include <algorithm>

#include "broker/core.h"
#include "broker/moves/desk.h"
#include "broker/stored/formats.h"
#include "broker/vhost/holding.h"
#include "broker/wording.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/throttled_log.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

constexpr std::array kTrashKinds{TrashKind::dropped, TrashKind::discarded};
constexpr uint32_t kCalmSweepMs = 1000, kBusySweepMs = 50, kTrashesPerSweepMs = 100;
// Each has files of its own, however few its messages are.
constexpr size_t kTrashesWithoutQueueMax = 1000;
// A message that is on its way into an empty trash, or a redrive out of it, is done long before.
constexpr uint64_t kEmptyTrashMs = 60'000;

bool uses_format(const Core& core, std::atomic<uint32_t>& known, const Feature& wanted) {
  if (known < wanted.format && may_use_format(core, wanted.format)) known = wanted.format;
  return known >= wanted.format;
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
  for (const Part& part : entry->second.parts) {
    if (part.queue) found.push_back(part.queue);
  }
  return found;
}

std::vector<Trashes::Handle> Trashes::stored_in(const std::string& vhost) const {
  const std::lock_guard lock(mutex_);
  std::vector<Handle> found;
  for (auto it = stored_.lower_bound({vhost, ""}); it != stored_.end() && it->first.first == vhost;
       ++it) {
    for (const Part& part : it->second->parts) {
      if (part.content.messages > 0) found.push_back(part.queue);
    }
  }
  return found;
}

std::optional<definition::StoredTrash> Trashes::deleted_queue(const std::string& vhost,
                                                              const std::string& name) const {
  const std::lock_guard lock(mutex_);
  const auto entry = stored_.find({vhost, name});
  if (entry == stored_.end()) return std::nullopt;
  const auto table = definition::open_value(entry->second->stored);
  if (!table) return std::nullopt;
  return definition::object_from<definition::StoredTrash>(std::array{vhost, name}, *table);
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
  Handle& part = entry->parts[size_t(trash_kind(trash))].queue;
  if (!part) {
    QueueShard& home = *core_.queue_shards[core_.shard_index_of(entry->id)];
    part = home.create(trash_id(entry->id, trash_kind(trash)), entry->identity, {});
  }
  return part;
}

void Trashes::recover(QueueId id, const QueueIdentity& of, const Handle& owner, std::string stored,
                      const std::vector<QueueId>& directories, Origins& origins) {
  const auto exists = [&](TrashKind kind) {
    return std::ranges::binary_search(directories, trash_id(id, kind).value, {}, &QueueId::value);
  };
  if (stored.empty() && std::ranges::none_of(kTrashKinds, exists)) return;
  std::unique_lock lock(mutex_);
  Entry& entry = add(id, of);
  entry.owner = owner;
  if (!stored.empty()) set_stored(entry, std::move(stored));
  for (const TrashKind kind : kTrashKinds) {
    if (!exists(kind)) continue;
    lock.unlock();  // The trash reports what it finds.
    Handle part = core_.queue_shards[core_.shard_index_of(id)]->recover(
        trash_id(id, kind), entry.identity, {}, origins);
    lock.lock();
    entry.parts[size_t(kind)].queue = std::move(part);
  }
  if (!std::exchange(sweeping_, true)) core_.desk()->run_later(kBusySweepMs, [this] { sweep(); });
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
  for (const Part& part : entry.parts) {
    // It reports at the end of the turn that this asks for.
    if (part.queue) part.queue->shard().post([trash = part.queue] { trash->trim_trash(); });
  }
}

void Trashes::release(const Vhost& vhost, const QueueEntry& queue, DefinitionBatch& batch) {
  const std::lock_guard lock(mutex_);
  Entry* entry = find_by_id(queue.handle->id);
  if (!entry) return;
  if (entry->id != queue.handle->id) by_id_.erase(queue.handle->id.value);
  entry->owner = nullptr;
  const bool is_erased = vhost.deleted || queue.handle->figures().erased;
  const bool is_stored = !entry->stored.empty();
  if (!is_erased && queue.stored() && entry->messages() > 0 && outlives_queues()) {
    set_stored(*entry, definition::trash_value(entry->id, queue, bindings_of(vhost, queue)));
    batch.puts.emplace_back(definition::trash_key(vhost.name, entry->identity.name), entry->stored);
    core_.failed_jobs.move(queue.handle->id, trash_id(entry->id), batch);
    entry->used_ms = core_.clock.wall_now().floor_ms();
  } else if (is_erased || !is_stored) {
    erase(*entry, batch);
  }
}

bool Trashes::erase_one(const std::string& vhost, DefinitionBatch& batch) {
  const std::lock_guard lock(mutex_);
  const auto first = stored_.lower_bound({vhost, ""});
  if (first == stored_.end() || first->first.first != vhost) return false;
  erase(*first->second, batch);
  return true;
}

void Trashes::erase(Entry& entry, DefinitionBatch& batch) {
  const Name name{entry.identity.vhost, entry.identity.name};
  if (const uint64_t dropped = entry.parts[size_t(TrashKind::dropped)].content.messages) {
    log_for("broker")->warn("{} is deleted, and with it {} message(s) in its trash",
                            queue_named(name.second, name.first), dropped);
  }
  core_.failed_jobs.move(trash_id(entry.id), {}, batch);
  if (stored_.erase(name) > 0)
    batch.erases.push_back(definition::trash_key(name.first, name.second));
  for (Part& part : entry.parts) {
    if (!part.queue) continue;
    if (entry.identity.durable) {
      batch.puts.emplace_back(definition::tombstone_key(part.queue->id),
                              definition::tombstone_value());
    }
    room_.set(part.queue->id, name.first, 0);
    end_internal_queue(core_, std::move(part.queue), true);
  }
  by_id_.erase(entry.id.value);
  if (entry.owner) by_id_.erase(entry.owner->id.value);
  entries_.erase(name);
}

// -- What the queues ask

/// While writes fail on a disk that has room, the queues hold their messages for the trash.
const char* Trashes::why_closed(TrashKind kind) {
  if (bounds_.bytes == 0 || (kind == TrashKind::discarded && !bounds_.keeps_discarded))
    return "the trash is turned off; to keep such messages, give the queue a dead-letter queue";
  if (!uses_format(core_, format_,
                   kind == TrashKind::dropped ? feature::kTrash : feature::kDiscarded))
    return "the trash needs tarrymqctl cluster finish-upgrade";
  Store& store = core_.store;
  if (store.refuses_appends() &&
      store.poll_free_bytes() < std::max(store.options().disk_free_min_bytes, kTrashRoomBytesMin))
    return "the disk is full";
  return nullptr;
}

bool Trashes::outlives_queues() { return uses_format(core_, format_, feature::kTrashWithoutQueue); }

uint64_t Trashes::room_for(const QueueIdentity& queue, TrashKind kind) {
  const std::lock_guard lock(mutex_);
  const auto entry = entries_.find({queue.vhost, queue.name});
  const QueueId id = entry == entries_.end() ? QueueId{} : entry->second.id;
  return room_.potential_of(trash_id(id, kind), queue.vhost);
}

TrashBounds Trashes::bounds_of(QueueId trash) {
  const std::lock_guard lock(mutex_);
  const Entry* entry = find_by_id(trash);
  return {entry ? room_.bound_of(trash, entry->identity.vhost) : room_.total(), bounds_.age_ms};
}

void Trashes::report(QueueId trash, const TrashReport& report) {
  std::unique_lock lock(mutex_);
  Entry* entry = find_by_id(trash);
  if (!entry || entry->id != owner_id(trash)) return;
  const bool is_dropped = trash_kind(trash) == TrashKind::dropped;
  TrashReport& content = entry->parts[size_t(trash_kind(trash))].content;
  if (std::exchange(entry->owner_is_told, true) && content == report) return;
  room_.set(trash, entry->identity.vhost, report.bytes);
  content = {report.messages, report.bytes, report.oldest_ms};
  if (!entry->stored.empty() && report.messages == 0)
    entry->used_ms = core_.clock.wall_now().floor_ms();
  const auto& [dropped, discarded] = entry->parts;
  // To lose what a user has asked to remove is no harm.
  const TrashReport whole{.messages = dropped.content.messages,
                          .bytes = dropped.content.bytes + discarded.content.bytes,
                          .too_old = is_dropped ? report.too_old : 0,
                          .pushed_out = is_dropped ? report.pushed_out : 0,
                          .discarded = discarded.content.messages};
  const bool begins = room_.used() > 0 && !std::exchange(sweeping_, true);
  const Handle owner = entry->owner;
  if (const uint64_t lost = whole.too_old + whole.pushed_out; lost > 0 && !owner) {
    thread_local ThrottledLog log("broker");
    log.warn("the trash of the deleted " +
                 queue_named(entry->identity.name, entry->identity.vhost) +
                 " has lost messages to its bounds",
             entry->identity.vhost);
  }
  lock.unlock();
  if (begins) core_.desk()->run_later(kBusySweepMs, [this] { sweep(); });
  if (owner) owner->note_trash(whole);
}

// -- Keeping the bounds

/// Returns the stored trashes that are empty, and those that are too many.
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
    return std::tuple(entry->parts[size_t(TrashKind::dropped)].content.messages > 0,
                      entry->messages() > 0, entry->used_ms, entry->id.value);
  };
  keep_fairly(
      kept, kTrashesWithoutQueueMax,
      [](const Entry* entry) { return std::string_view(entry->identity.vhost); },
      [&](const Entry* one, const Entry* other) { return rank(one) > rank(other); });
  std::ranges::sort(kept);
  std::ranges::copy_if(alone, std::back_inserter(found),
                       [&](Entry* entry) { return !std::ranges::binary_search(kept, entry); });
  return found;
}

/// Runs for as long as any trash has messages or is stored, so that a trash needs no timer and can
/// sleep.
void Trashes::sweep() {
  std::unique_lock lock(mutex_);
  const bool is_calm = room_.divide();
  sweeping_ = room_.used() > 0 || !stored_.empty();
  if (!sweeping_) return;
  const uint64_t now_ms = core_.clock.wall_now().floor_ms();
  std::vector<Handle> beyond;
  for (const auto& [name, entry] : entries_) {
    for (const auto& [trash, content] : entry.parts) {
      if (trash && content.bytes > 0 &&
          (content.bytes > room_.bound_of(trash->id, name.first) ||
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
  for (Entry* entry : obsolete()) erase(*entry, batch);
  lock.unlock();
  core_.commit(names, std::move(batch));
}

}  // namespace tarry
