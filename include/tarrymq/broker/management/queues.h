#pragma once

#include "tarrymq/broker/management.h"
#include "tarrymq/broker/management/preview.h"
#include "tarrymq/queue/undo.h"

namespace tarry {

/// A queue, or the companion of a queue with retries (retry-spec 21). A companion has `internal`
/// and `owner` set and no arguments. Its waiting messages count as ready, not as delayed.
struct QueueInfo {
  std::string vhost, name;
  QueueType type = QueueType::classic;
  bool durable = false, exclusive = false, auto_delete = false, internal = false,
       retry_enabled = false, keeps_jobs = false;
  std::string owner;                       // of a companion
  FieldTable arguments;                    // as declared
  std::string policy, operator_policy;     // names, "" if none
  FieldTable effective_policy_definition;  // policy and operator policy merged
  std::optional<uint64_t> delivery_limit;  // the effective one
  bool asks_for_no_limit = false;
  std::string retry_rule;  // name, "" if none
  ConnectionId exclusive_owner;
  QueueNumbers numbers;
  uint64_t id = 0;  // of its life: never reused; a companion has its owner's

  std::optional<std::string> dead_letter_exchange{};  // the effective one
  std::string dead_letter_queue{};             // of the override or a rule, if that is in effect
  std::vector<std::string> argument_hints{};   // Only find() fills them in.
  std::shared_ptr<const FlowSettings> flow{};  // It may be null.
  RetrySettings retry{};                       // only meaningful with retry_enabled
  std::vector<std::string_view> effective_arguments{};  // Their names are static.
  uint64_t consumer_timeout_ms = 0;                     // the effective one; 0 means none
};
/// The part of a QueueInfo that can be read without copying. It is valid only during the call that
/// receives it.
struct QueueSummary {
  const std::string& vhost;
  std::string_view name;
  const std::string& owner;
  const std::string& policy;
  QueueType type;
  bool durable, exclusive, auto_delete, internal, retry_enabled;
  const QueueNumbers& numbers;
  uint64_t id;
  bool has_flow = false;             // The queue has flow settings or a pause.
  std::string_view stream_source{};  // The name in x-stream-source.
  bool has_job_ids = false;
};
enum class GetMode : uint8_t {
  ack_requeue_true,      // peek: back to the old place, counter untouched (retry-spec 42)
  reject_requeue_true,   // a rejection with requeue: counts, may be delayed or dead-lettered
  ack_requeue_false,     // taken
  reject_requeue_false,  // dead-lettered
};
struct GotMessage {
  std::string exchange, routing_key;
  std::string header;  // content header payload (PropertiesView::parse), x-delivery-count included
  std::string body;
  uint64_t omitted_bytes = 0;  // of the body, beyond `truncate`
  bool redelivered = false;
  uint64_t message_count = 0;  // still ready behind this one
};

/// What a purge or a deletion has taken.
struct RemovedMessages {
  uint64_t count = 0;
  /// By the trash, if the queue keeps jobs. It includes unacknowledged ones, which `count` lacks.
  std::optional<uint64_t> kept{};
  std::optional<Undo> undo{};  // brings those back
  uint64_t unacked = 0;        // the deliveries that have ended with a deleted queue
};

/// What sends messages to a queue or an exchange without being bound to it.
struct Dependents {
  NamedQueues rules, policies;
  NamedQueues dead_lettering, fed;  // queues
  NamedQueues alternating;          // the exchanges whose alternate exchange it is
};

class QueueOperations {
 public:
  virtual ~QueueOperations() = default;
  virtual std::vector<QueueInfo> list(const Scope& scope) = 0;  // companions included
  virtual std::optional<QueueInfo> find(std::string_view vhost,
                                        std::string_view name) = 0;  // companions too
  /// Visits what list() would return, without holding all of it in memory. `visit` runs on the
  /// caller's thread and under no lock.
  virtual void each(const Scope& scope, const std::function<void(const QueueSummary&)>& visit) = 0;
  virtual void look_at(std::string vhost, std::string queue,
                       std::function<void(QueueLook)> answer) = 0;
  virtual void declare(const Login& login, std::string vhost, QueueDeclare declare,
                       Answer<bool> answer) = 0;
  /// A companion is only purged (retry-spec 21). With `erase`, nothing goes to the trash, and a
  /// deleted queue takes its trash along. `messages_max` is as in QueueHandle.
  virtual void remove(const Login& login, std::string vhost, std::string name, bool if_unused,
                      bool if_empty, Answer<RemovedMessages> answer, bool erase = false,
                      uint64_t messages_max = UINT64_MAX) = 0;
  virtual void purge(const Login& login, std::string vhost, std::string name,
                     Answer<RemovedMessages> answer, bool erase = false,
                     uint64_t messages_max = UINT64_MAX) = 0;
  /// Checks the user's rights as remove() does, or else as purge() and get_messages() do.
  virtual void may_take(const Login& login, std::string vhost, std::string name, bool deletes,
                        Answer<void> answer) = 0;
  /// Returns how many bytes of the queue's messages its trash could keep now.
  virtual uint64_t room_in_trash(const QueueInfo& queue) = 0;
  /// It visits every queue of the vhost.
  virtual Dependents dependents(const std::string& vhost, const std::string& name,
                                bool is_queue) = 0;
  /// At most `count` messages, oldest first; what the mode says is done to all of them once they
  /// are out.
  virtual void get_messages(const Login& login, std::string vhost, std::string queue,
                            uint32_t count, GetMode mode, uint64_t truncate,
                            Answer<std::vector<GotMessage>> answer) = 0;
};

}  // namespace tarry
