#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/runtime/ids.h"
#include "tarrymq/storage/record.h"

// The arguments of the commands in queue_handle.h.
namespace tarry {

class ConnectionHome;

/// The sender of a command. Answers go to the sink that `home` has registered under `connection`.
struct Requester {
  ConnectionHome* home = nullptr;
  ConnectionId connection;  // The dead-letter router of every shard uses 0.
  friend bool operator==(const Requester&, const Requester&) = default;
};

/// Says that an operator moves a message. A full queue refuses it, whatever its overflow setting.
enum class Errand : uint8_t {
  none,
  move,
  retry,      // It goes back to where it has failed, unless it has been superseded (job-spec 28).
  import,     // Its header has a MessageRecord. One that is not needed is confirmed as missed.
  hand_over,  // It goes into an outbox, which takes nothing else.
  undo,       // A retry out of the trash. Its header has a MessageRecord in broker time.
};

/// One message for one queue. The spans and `origin` only have to be valid during the call.
struct PublishRequest {
  ByteSpan route;   // The exchange and the routing key, as short strings.
  ByteSpan header;  // The payload of the content header, with BCC hidden.
  Body body;        // For a quorum queue, it must not be in a transient file.
  bool persistent = false;  // A quorum queue takes it to be true.
  std::optional<uint8_t> priority{};
  uint8_t hops = 0;
  uint32_t counter = 0;      // Earlier deliveries, if a redrive keeps the message's count.
  uint32_t ttl_ms = kNoTtl;  // From the expiration property.
  /// The headers contain x-delivery-count, which a queue that counts removes (retry-spec 15).
  bool has_delivery_count = false;
  bool has_fault = false;          // As in PropertiesView.
  Errand errand = Errand::none;
  uint32_t convoy = 0;             // From new_convoy(), or 0 if the message travels alone.
  const Origin* origin = nullptr;  // Set if the message moves here from another queue.
  // A publisher that wants a confirm sets the remaining fields. The numbers are then not 0. A
  // connection sets `from` in any case.
  uint64_t publish_number = 0;
  uint16_t channel = 0;
  uint32_t channel_serial = 0;
  Requester from;
};

/// Listings leave out longer arguments of a consumer, and only a stream is given them.
inline constexpr size_t kShownArgumentBytesMax = 4096;

/// The prefetch that all consumers of a channel share. Only the channel writes it. Queues read it
/// from any thread, to learn whether credit is worth waiting for.
class SharedPrefetch {
 public:
  /// Returns 0 if there is no limit.
  uint32_t limit() const { return limit_.load(std::memory_order_relaxed); }
  /// Returns the unacknowledged deliveries to consumers, with those that a transaction has settled.
  uint64_t used() const { return used_.load(std::memory_order_relaxed); }
  /// `held` is what one consumer has by its queue's count, which includes deliveries on their way.
  bool has_room(uint32_t held) const {
    return limit() == 0 || std::max<uint64_t>(used(), held) < limit();
  }

  void set_limit(uint32_t limit) { limit_.store(limit, std::memory_order_relaxed); }
  void add(uint64_t count) { used_.store(used() + count, std::memory_order_relaxed); }
  void remove(uint64_t count) {
    const uint64_t before = used();
    used_.store(before - std::min(before, count), std::memory_order_relaxed);
  }

 private:
  std::atomic<uint64_t> used_{0};
  std::atomic<uint32_t> limit_{0};
};

struct ConsumeRequest {
  ConsumerId consumer;
  std::string tag;
  Requester from;
  uint16_t channel = 0;
  bool no_ack = false;
  bool exclusive = false;
  int32_t priority = 0;
  uint32_t prefetch = 0;         // The consumer's own limit; 0 means none.
  bool channel_limited = false;  // Each delivery needs a credit from QueueHandle::grant.
  std::string description;       // Names the connection and the channel in listings.
  std::string arguments{};       // The encoded field table. It may be empty.
  std::string name{};            // Names the consumer in the history of a failed message.
  std::shared_ptr<const SharedPrefetch> shared_prefetch{};  // Without it, the channel seems full.
  std::string host{};                                       // The client's address.
  bool wants_receipts = false;
};

/// The deliveries that a deadline has taken from a consumer, and that it has yet to answer. They
/// keep their places in its prefetch (job-spec 24).
struct OverdueTags {
  static constexpr uint32_t kCountMax = 1000;  // A consumer with so many gets no deliveries.
  uint32_t count = 0;
  bool hung = false;  // It has answered nothing since the latest of them.
};

/// How a delivery ends.
enum class Outcome : uint8_t {
  ack,
  auto_ack,        // The socket has taken a delivery that the client does not acknowledge.
  reject_requeue,  // basic.reject with requeue=true.
  nack_requeue,    // basic.nack with requeue=true.
  drop,            // Either method with requeue=false. The message is dead-lettered as rejected.
  // These four requeue the message at once and count the delivery.
  channel_closed,  // The channel or its connection has failed.
  stopped,         // The client has closed either of them.
  recovered,       // basic.recover.
  timed_out,       // The consumer timeout has passed.
  cut_off,         // The token has ended. It requeues the message at once, and does not count.
  // These two return the message to its place and do not count the delivery.
  not_delivered,  // The message never reached the client.
  put_back,       // The HTTP API has peeked at the message (retry-spec 42).
};

/// What a delivered message is to a queue that allows looks (flow-spec 4).
enum class MessageRole : uint8_t {
  job,
  letter,   // It has failed in another queue.
  reply,    // It may be meant for another client.
  held,     // Its worker holds it until it is due.
  looping,  // It is one of those three, but has come back too often in a row.
};

/// Consecutive deliveries that are settled together. They differ only in their records.
///
/// Every delivery and every get is settled exactly once, even if the client does not acknowledge.
/// In that case the outcome is `auto_ack` once the socket has taken the last byte
/// (docs/internals/crash-safety.md), and otherwise channel_closed or not_delivered.
struct SettleRun {
  Run run;
  uint8_t lane = 0;
  uint32_t counter = 0;     // The value that the deliveries carried.
  ConsumerId consumer;      // 0 for basic.get.
  uint64_t body_bytes = 0;  // The sum, which is an estimate if the run was split.
  MessageRole role = MessageRole::job;

  /// Extends the run if `next` continues it. A run that is split shares its bytes evenly, so where
  /// `exact_bytes` matter, only bodies of one size are joined.
  bool join(const SettleRun& next, bool exact_bytes) {
    if (lane != next.lane || counter != next.counter || consumer != next.consumer ||
        role != next.role || run.first.segment != next.run.first.segment ||
        run.first.ordinal + run.count != next.run.first.ordinal ||
        (exact_bytes && body_bytes * next.run.count != next.body_bytes * run.count))
      return false;
    run.count += next.run.count;
    body_bytes += next.body_bytes;
    return true;
  }
};

/// The error of a message that is not retried, because that would multiply it (flow-spec 46).
inline constexpr const char* kCopiedByWorker =
    "The worker rejected this message and published a copy; turn off its own retries";
/// A body in a file is known only by its size.
inline uint64_t body_hash(const Body& body) {
  return std::hash<std::string_view>()(as_text(body.bytes())) + body.size();
}

/// Tells the deliveries of one message apart.
struct DeliveryTag {
  ConnectionId connection{};
  uint32_t channel_serial = 0;
  uint64_t number = 0;
  friend bool operator==(const DeliveryTag&, const DeliveryTag&) = default;
};

/// A consumer's settlement of one delivery by a publish to `amq.retry` (retry-spec 35).
struct OwnWord {
  SettleRun delivery;                // Covers exactly one message.
  std::optional<uint64_t> delay_ms;  // Replaces the computed delay, if the queue has retries.
  std::string error;                 // At most 4 KiB. It may be empty.
  bool permanent = false;            // Dead-letters the message as rejected, without a retry.
  bool only_lengthens = false;       // The computed delay holds if it is longer than `delay_ms`.
  std::vector<uint64_t> published_hashes{};  // It dies as rejected if one is its body_hash().
  bool free = false;     // It spends no attempt (job-spec 4). `delay_ms` is then set.
  bool overdue = false;  // A deadline settles it in the consumer's place.
  /// Its receipt did not announce a last attempt, so no limit ends the message (retry-spec 58).
  bool expects_more = false;
  DeliveryTag tag{};  // of an overdue delivery, for which a LateAnswer follows
  // A publisher that wants a confirm sets the remaining fields, as in PublishRequest. The confirm
  // comes when the settlement is durable, and it is a refusal if the queue is gone.
  uint64_t publish_number = 0;
  uint16_t channel = 0;
  uint32_t channel_serial = 0;
  Requester from;
};

/// Ends the wait for an overdue delivery, which a deadline has settled before (job-spec 24).
struct LateAnswer {
  enum class Kind : uint8_t {
    ack,
    other,  // Any other settlement, or the end of the channel.
    none,   // The time for an answer is over. One of the others still follows.
  };
  SettleRun delivery;  // Covers exactly one message.
  DeliveryTag tag;
  Kind kind = Kind::none;
};

/// Withdraws the messages that have an id (job-spec 16).
struct CancelRequest {
  std::string id;  // It is not empty. An integer is given in its decimal form.
  // As in PublishRequest. The confirm comes when the cancel is durable. It is a refusal if the
  // queue is gone, has no ids any more, or cannot read them.
  uint64_t publish_number = 0;
  uint16_t channel = 0;
  uint32_t channel_serial = 0;
  Requester from{};
};

/// The deliveries that a commit will settle once its publishes are stored (retry-spec 53).
struct CommitAcks {
  std::vector<SettleRun> runs;
};

}  // namespace tarry
