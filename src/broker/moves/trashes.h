#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "broker/moves/begun_deletions.h"
#include "broker/moves/trash_losses.h"
#include "broker/moves/trash_room.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/queue/trash.h"

namespace tarry {

struct Core;

/// Holds the trashes of all queues, and keeps them within their common bounds (retry-spec 50). Any
/// thread may use it, also under the registry's lock.
///
/// A trash belongs to a name. It has no definition while the queue that first used it exists. When
/// that is deleted, a trash with messages is *stored* under the queue's id, and any new queue of
/// that name takes it over. A stored trash ends once it has been empty for a minute.
class Trashes final : public TrashKeeper {
 public:
  using Handle = std::shared_ptr<QueueHandle>;
  using Origins = std::vector<std::pair<Origin, QueueId>>;

  explicit Trashes(Core& core);

  /// Returns the parts of a name's trash that exist.
  std::vector<Handle> find(const std::string& vhost, const std::string& name) const;
  /// Returns the parts of stored trashes that have messages.
  std::vector<Handle> stored_in(const std::string& vhost) const;
  uint64_t messages_in(const std::string& vhost) const;
  /// Returns what was deleted under this name last, if its trash is stored.
  std::optional<definition::StoredTrash> deleted_queue(const std::string& vhost,
                                                       const std::string& name) const;
  /// A message that is larger than all the room would push out the others and then itself.
  bool could_keep(uint64_t bytes) const { return bytes < room_.total(); }
  /// Returns the deletion of this queue that a crash has interrupted, if it has a trash.
  std::optional<BegunDeletion> interrupted_deletion(const QueueIdentity& queue) const;
  /// Returns the vhost's interrupted deletions and losses.
  std::vector<TrashFinding> findings_in(const std::string& vhost) const;
  /// Only the start may use this, before any queue runs.
  BegunDeletions& stored_deletions() { return deletions_; }

  // -- These need the registry's lock, and an exclusive one if they take a batch.

  /// Returns a part of a trash, and makes it if need be. The id may be derived from the present
  /// owner. Returns null if there is neither that queue nor that trash.
  Handle open(const Vhost& vhost, QueueId trash);
  /// Gives a new queue the trash of its name, if there is one.
  void adopt(const Handle& queue);
  /// Lets a queue that is about to be made know the jobs in its trash (job-spec 28).
  void pass_failed_jobs(const QueueIdentity& heir, QueueId id);
  /// Stores or ends the trash of a queue that is being removed. It still has its bindings.
  void release(const Vhost& vhost, const QueueEntry& queue, DefinitionBatch& batch);
  /// Ends a trash of a deleted vhost. Returns false if there is none left.
  bool erase_one(const std::string& vhost, DefinitionBatch& batch);

  /// Brings back a trash at the start, on the shard of `id`. `directories` are in ascending order,
  /// and `stored` is its definition if it has no `owner`.
  void recover(QueueId id, const QueueIdentity& of, const Handle& owner, std::string stored,
               const std::vector<QueueId>& directories, Origins& origins);

  const char* why_closed(TrashKind kind) override;
  uint64_t room_for(const QueueIdentity& queue, TrashKind kind) override;
  TrashBounds bounds_of(QueueId trash, uint8_t lane) override;
  void report(QueueId trash, uint8_t lane, const TrashReport& report) override;
  void note_loss(const QueueIdentity& queue, TrashLoss loss, uint64_t count,
                 const char* why) override;
  void store_deletion(QueueId id, const QueueIdentity& queue, BegunDeletion deletion,
                      bool was_interrupted, std::function<void()> then) override;

 private:
  using Name = std::pair<std::string, std::string>;  // of a vhost and a queue
  struct Entry {
    QueueId id;
    QueueIdentity identity;
    Handle owner;
    std::array<Handle, 2> parts;  // of the dropped messages, and of all others
    std::array<TrashReport, kTrashKinds.size()> contents{};
    std::string stored;         // the value of its definition, or ""
    MemoryClaim claim{process_memory.definitions};
    uint64_t used_ms = 0;  // when it last had a message or was opened, since the start
    bool owner_is_told = true;
    bool was_temporary = false;  // The queue that was stored with it could end by itself.

    Handle& part(TrashKind kind) { return parts[kind == TrashKind::dropped ? 0 : 1]; }
    uint64_t count(TrashKind kind) const { return contents[size_t(kind)].messages; }
    /// Leaves out the duplicates.
    uint64_t jobs() const { return count(TrashKind::dropped) + count(TrashKind::discarded); }
    uint64_t messages() const { return jobs() + count(TrashKind::duplicate); }
  };

  Entry& add(QueueId id, const QueueIdentity& owner);
  Entry* find_by_id(QueueId id) const;
  void set_stored(Entry& entry, std::string value);
  void erase(Entry& entry, DefinitionBatch& batch);
  void lose(const QueueIdentity& queue, TrashLoss loss, uint64_t count, const char* why);
  void lose_all(const Entry& entry, const char* why);
  bool needs_sweeps() const { return room_.used() > 0 || !stored_.empty() || !losses_.empty(); }
  void begin_sweeping(std::unique_lock<std::mutex>& lock);
  void sweep();
  std::vector<Entry*> obsolete();

  Core& core_;
  const TrashBounds bounds_;

  mutable std::mutex mutex_;  // guards the rest
  std::map<Name, Entry> entries_;
  std::map<uint64_t, Entry*> by_id_;  // by their own id and that of their owner
  std::map<Name, Entry*> stored_;
  TrashRoom room_;
  TrashLosses losses_;
  BegunDeletions deletions_;
  bool sweeping_ = false;
};

}  // namespace tarry
