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
  /// Returns what was deleted under this name last, if its trash is stored.
  std::optional<definition::StoredTrash> deleted_queue(const std::string& vhost,
                                                       const std::string& name) const;
  /// A message that is larger than all the room would push out the others and then itself.
  bool could_keep(uint64_t bytes) const { return bytes < room_.total(); }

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
  bool outlives_queues() override;
  uint64_t room_for(const QueueIdentity& queue, TrashKind kind) override;
  TrashBounds bounds_of(QueueId trash) override;
  void report(QueueId trash, const TrashReport& report) override;

 private:
  using Name = std::pair<std::string, std::string>;  // of a vhost and a queue
  struct Part {
    Handle queue;
    TrashReport content{};
  };
  struct Entry {
    QueueId id;
    QueueIdentity identity;
    Handle owner;
    std::array<Part, 2> parts;  // by TrashKind
    std::string stored;         // the value of its definition, or ""
    MemoryClaim claim{process_memory.definitions};
    uint64_t used_ms = 0;  // when it last had a message or was opened
    bool owner_is_told = true;

    uint64_t messages() const { return parts[0].content.messages + parts[1].content.messages; }
  };

  Entry& add(QueueId id, const QueueIdentity& owner);
  Entry* find_by_id(QueueId id) const;
  void set_stored(Entry& entry, std::string value);
  void erase(Entry& entry, DefinitionBatch& batch);
  void sweep();
  std::vector<Entry*> obsolete();

  Core& core_;
  const TrashBounds bounds_;
  std::atomic<uint32_t> format_{0};  // that the cluster is known to use

  mutable std::mutex mutex_;  // guards the rest
  std::map<Name, Entry> entries_;
  std::map<uint64_t, Entry*> by_id_;  // by their own id and that of their owner
  std::map<Name, Entry*> stored_;
  TrashRoom room_;
  bool sweeping_ = false;
};

}  // namespace tarry
