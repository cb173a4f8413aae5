#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/amqp/deduplication.h"
#include "tarrymq/queue/queue_type.h"
#include "tarrymq/retry/policy.h"

namespace tarry {

struct FlowSettings;

/// A fed queue has `hold_feed`, which is reject_publish but lets due retries and moves in.
enum class Overflow : uint8_t { drop_head, reject_publish, reject_publish_dlx, hold_feed };

/// Says whether a queue is on its way from or to another broker (job-spec 32).
enum class Moving : uint8_t { no, in, out };

/// A queue that is moving out puts all that it has into a queue with this name, its *outbox*.
inline constexpr std::string_view kOutboxPrefix = "amq.move-";
inline std::string outbox_name(std::string_view queue) {
  return std::string(kOutboxPrefix).append(queue);
}

/// The properties of a queue that are fixed when it is declared.
struct QueueIdentity {
  std::string vhost;
  std::string name;
  QueueType type = QueueType::classic;
  bool durable = true;
  bool exclusive = false;
  bool auto_delete = false;
  uint16_t max_priority = 0;  // 0: no priorities; else lanes 0..max_priority (<= 255)
  bool single_active_consumer = false;
  std::shared_ptr<const Deduplication> deduplication{};  // null if it is off
  /// The name of the delayed exchange, for a holding queue and its trash.
  std::string holds_for{};
  uint64_t initial_offset = 0;  // of a stream's first message

  bool is_outbox() const { return name.starts_with(kOutboxPrefix); }
  /// It has the priorities of RabbitMQ's quorum queues (retry-spec 54).
  bool has_quorum_priorities() const { return type == QueueType::quorum && max_priority == 0; }
};

/// The settings that may change while a queue exists. The broker merges them from the arguments,
/// the policies, the retry rule and the retry override.
struct QueueSettings {
  std::optional<uint64_t> message_ttl_ms;
  std::optional<uint64_t> expires_ms;        // >= 1
  std::optional<uint64_t> max_length;        // ready messages
  std::optional<uint64_t> max_length_bytes;  // their bodies
  Overflow overflow = Overflow::drop_head;
  bool retry_enabled = false;
  /// Grows with each change. Several threads send changes, so a queue may get an older one later.
  uint32_t revision = 0;
  std::optional<std::string> dead_letter_exchange;  // "" is the default exchange
  std::optional<std::string> dead_letter_routing_key;
  bool dead_letter_at_least_once =
      false;  // what no target takes is held, not dropped (retry-spec 41)
  /// A TTL or a length limit acts on a message that has not failed as if there were no exchange.
  bool dead_letters_only_failures = false;
  /// It is durable and has retries or job settings, or it holds a rule's dead letters or delayed
  /// messages. The trash then keeps what would otherwise be gone without being done (retry-spec
  /// 50).
  bool keeps_jobs = false;
  bool stores_every_message = false;  // whatever its delivery mode, and also if it is `classic`
  bool takes_dead_letters = false;    // A rule or an override names it as its dead-letter queue.
  /// These limits of a queue that keeps jobs come from a policy.
  bool ttl_from_policy = false, length_from_policy = false, expires_from_policy = false;
  bool is_protected = false;         // A rule of `protect` covers it.
  bool allows_looks = false;         // Some returns are no failures (flow-spec 4).
  bool ids_from_broad_rule = false;  // Its ids do not apply while it serves as a wait queue.
  std::optional<uint64_t> delivery_limit;  // effective one; none: no limit
  bool limits_only_failures = false;       // The delivery limit is the default one (retry-spec 55).
  bool limits_waiting = false;             // The length limits count waiting messages too.
  Moving moving = Moving::no;
  uint64_t moving_since_ms = 0;
  std::optional<uint64_t> consumer_timeout_ms;
  std::optional<uint64_t> max_age_ms, segment_bytes;  // of a stream
  RetrySettings retry;  // only meaningful when retry_enabled
  std::shared_ptr<const FlowSettings> flow;  // null unless a flow setting or a pause is in effect
  std::shared_ptr<const FlowSettings> jobs;  // those that need no Flow, or null if it has none

  friend bool operator==(const QueueSettings&, const QueueSettings&) = default;
};

}  // namespace tarry
