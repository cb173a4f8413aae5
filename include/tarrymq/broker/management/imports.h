#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "tarrymq/broker/management.h"
#include "tarrymq/queue/message_record.h"

namespace tarry {

struct ImportedMessage {
  std::string queue;
  MessageState state = MessageState::ready;  // It tells a queue from its trash.
  bool is_duplicate = false;                 // The trash keeps those apart.
  std::string exchange, routing_key, header, body;
  MessageRecord record;
};

struct ImportResult {
  bool is_known = false;  // The queue has imported it before, or still has it.
  std::string error{};
};

/// What `tarrymqctl move_from` has to know of a queue.
struct QueueMove {
  std::string vhost, queue;
  Moving moving = Moving::no;
  bool has_ids = false, is_paused = false;
  bool has_news = false;     // as in QueueFigures
  uint64_t handed_over = 0;  // messages, since the start
};

/// Imports of messages, and moves of queues between brokers (job-spec 30 to 36).
class ImportOperations {
 public:
  virtual ~ImportOperations() = default;
  /// Answers with a result for each message, when those that were stored are durable. It checks the
  /// messages on the caller's thread, so a shard should not call it.
  virtual void import(const Login& login, const std::string& vhost,
                      std::vector<ImportedMessage> messages, bool dry_run,
                      Answer<std::vector<ImportResult>> answer) = 0;

  /// Lists the queues that are moving or paused, or have ids.
  virtual std::vector<QueueMove> moves() = 0;
  /// Answers when the change is durable and in effect. An outbox stays until it is deleted.
  virtual void set_moving(std::string vhost, std::string queue, Moving moving,
                          Answer<void> answer) = 0;
};

}  // namespace tarry
