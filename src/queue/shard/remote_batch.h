#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <memory>
#include <span>
#include <type_traits>
#include <unordered_map>
#include <variant>
#include <vector>

#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/queue/queue_shard.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/task.h"

namespace tarry {

class ShardActor;

/// Bytes that stay where they are until the whole is destroyed or reset.
class Arena {
 public:
  std::byte* allocate(size_t bytes, size_t alignment) {
    const size_t at = (used_ + alignment - 1) & ~(alignment - 1);
    if (at + bytes > capacity_) [[unlikely]]
      return allocate_slowly(bytes);
    used_ = at + bytes;
    return block_ + at;
  }
  ByteSpan copy(ByteSpan bytes) {
    if (bytes.empty()) return {};
    std::byte* at = allocate(bytes.size(), 1);
    std::memcpy(at, bytes.data(), bytes.size());
    return {at, bytes.size()};
  }
  template <class T>
  std::span<T> copy(std::span<const T> values) {
    static_assert(std::is_trivially_copyable_v<T>);
    if (values.empty()) return {};
    auto* at = reinterpret_cast<T*>(allocate(values.size_bytes(), alignof(T)));
    std::memcpy(static_cast<void*>(at), values.data(), values.size_bytes());
    return {at, values.size()};
  }
  /// The deliveries with everything that they point at.
  std::span<const Delivery> copy_deep(std::span<const Delivery> batch);
  /// Keeps the file alive until reset().
  void keep(BodyFile& file) { files_.push_back(file.shared_from_this()); }
  /// Empties the arena but keeps a few blocks, so that a steady flow touches no new pages. Raising
  /// the allocator's thresholds instead helps large messages, but slows small ones severely.
  void reset();

 private:
  struct Block {
    std::unique_ptr<std::byte[]> bytes;
    size_t capacity;
  };
  std::byte* allocate_slowly(size_t bytes);
  RecordView copy(const RecordView& record);

  std::vector<Block> blocks_;
  std::vector<std::shared_ptr<BodyFile>> files_;
  size_t in_use_ = 0;  // of the blocks; the last of these is the one allocated from
  std::byte* block_ = nullptr;
  size_t used_ = 0, capacity_ = 0;  // of that block
};

/// All that one shard's queue module has for another's within a turn, in order: commands to actors
/// there, and answers to sinks there. Built on the one shard, run on the other.
class RemoteBatch {
 public:
  /// `from`: who is told when its publishes were taken; null when a thread that is no shard's
  /// sends.
  RemoteBatch(QueueShard& target, QueueShard* from) : target_(&target), from_(from) {}
  /// Makes one that has run a new one, which has its predecessor's memory.
  void begin_anew(QueueShard& target, QueueShard* from) {
    target_ = &target;
    from_ = from;
  }

  // To actors that live on the target.
  /// Returns the bytes that count against the publishers of the sending shard.
  uint64_t publish(const std::shared_ptr<ShardActor>& actor, const PublishRequest& request);
  void settle(const std::shared_ptr<ShardActor>& actor, Outcome outcome,
              std::span<const SettleRun> runs);
  void call(const std::shared_ptr<ShardActor>& actor, Task task);
  void call(Task task) { entries_.emplace_back(std::move(task)); }

  // To sinks that are registered at the target.
  /// The actor hears ShardActor::arrived(consumer, bytes) when the sink has it, unless they are 0.
  void deliver(const std::shared_ptr<ShardActor>& from, ConnectionId to, ConsumerId consumer,
               std::span<const Delivery> batch, uint64_t bytes);
  void confirm(ConnectionId to, std::span<const ConfirmRange> ranges);
  void reply(const std::shared_ptr<ShardActor>& from, ConnectionId to, uint64_t token,
             const QueueReply& reply);
  enum class Note : uint8_t { cancelled, credit_wanted, credit_returned };
  void note(ConnectionId to, Note what, ConsumerId consumer, uint32_t count);
  /// So many bytes of publishes that came from the target have been taken.
  void taken(uint64_t bytes) { entries_.emplace_back(Taken{bytes}); }

  /// The target reports these bytes as taken when it has run the batch, unless they are 0.
  uint64_t& published_bytes() { return published_bytes_; }

  /// On the target's shard, once; afterwards it is empty.
  void run();
  QueueShard& target() { return *target_; }

 private:
  struct PublishFields {
    uint64_t publish_number;
    uint32_t header_bytes, ttl_ms, counter, convoy, channel_serial;
    uint16_t route_bytes, channel;
    std::optional<uint8_t> priority;
    uint8_t hops;
    bool persistent, has_delivery_count, has_fault;
    Errand errand;
    bool operator==(const PublishFields&) const = default;
  };
  /// A publish in the arena. It is followed by its origin if it has one, its route, header and
  /// body, and the addresses of the actors that get it. A fan-out therefore copies a message once.
  struct Packed {
    PublishFields fields;
    Body body;
    uint32_t actors;
    bool has_origin;
  };
  /// Publishes of one connection that follow each other in the arena.
  struct Publishes {
    Requester from;
    const std::byte* first;
    const std::byte* end;
  };
  struct Settle {
    ShardActor* actor;
    Outcome outcome;
    std::span<const SettleRun> runs;
  };
  struct Deliver {
    ShardActor* actor;
    ConnectionId to;
    ConsumerId consumer;
    std::span<const Delivery> batch;
    uint64_t bytes;
  };
  struct Confirm {
    ConnectionId to;
    std::span<const ConfirmRange> ranges;
  };
  struct Reply {
    ShardActor* actor;
    ConnectionId to;
    uint64_t token;
    std::unique_ptr<QueueReply> reply;
  };
  struct Told {
    ConnectionId to;
    Note what;
    ConsumerId consumer;
    uint32_t count;
  };
  struct Taken {
    uint64_t bytes;
  };
  bool share_last_publish(ShardActor* actor, const PublishFields& fields,
                          const PublishRequest& request);
  void pack_publish(ShardActor* actor, const PublishFields& fields, const PublishRequest& request);
  Publishes* open_publishes(const Requester& from);
  void run(Publishes& entry);
  void run(Settle& entry);
  void run(Deliver& entry);
  void run(Confirm& entry);
  void run(Reply& entry);
  void run(Told& entry);
  void run(Taken& entry);
  void run(Task& entry) { entry(); }
  ShardActor* keep(const std::shared_ptr<ShardActor>& actor);

  QueueShard* target_;
  QueueShard* from_;
  uint64_t published_bytes_ = 0;
  Arena arena_;
  std::vector<std::variant<Publishes, Settle, Deliver, Confirm, Reply, Told, Taken, Task>> entries_;
  Packed* last_publish_ = nullptr;
  const std::byte* last_header_ = nullptr;  // where that publish was copied from
  std::vector<std::shared_ptr<ShardActor>> kept_;
  /// Guesses an actor's index in `kept_` from its address. Each further reference would write to
  /// memory that the actor's own shard is using.
  static constexpr int kKeptHintBits = 8;
  std::array<uint32_t, size_t{1} << kKeptHintBits> kept_hints_{};
};

/// The batches of the present turn, one a target; they leave at the turn's end.
class RemoteBatches final : public TurnHook {
 public:
  RemoteBatches(Shard& shard, QueueShard& home) : shard_(shard), home_(home) {}
  RemoteBatch& to(QueueShard& target);
  /// Takes the home of a Requester. Where real queues run, every home is a QueueShard.
  RemoteBatch& to(ConnectionHome& home) { return to(static_cast<QueueShard&>(home)); }
  void publish(QueueShard& target, const std::shared_ptr<ShardActor>& actor,
               const PublishRequest& request);
  /// One that ran here, to be used again.
  void give_back(std::unique_ptr<RemoteBatch> batch);
  void on_turn_end() override;

 private:
  void defer_small_report(RemoteBatch& batch);

  Shard& shard_;
  QueueShard& home_;
  std::vector<std::unique_ptr<RemoteBatch>> open_, spare_;
  /// Bytes that were published to each shard, and that the gate will count with a later batch.
  std::unordered_map<const QueueShard*, uint64_t> uncounted_bytes_;
};

/// Sends a batch on its way now, from any thread.
void send_batch(std::unique_ptr<RemoteBatch> batch);

void pass_note(DeliverySink& sink, RemoteBatch::Note what, ConsumerId consumer, uint32_t count);

/// Deliveries as the runs that settle them.
void append_runs(std::vector<SettleRun>& out, ConsumerId consumer, std::span<const Delivery> batch);

}  // namespace tarry
