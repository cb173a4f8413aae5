#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "queue/core/queue_context.h"
#include "tarrymq/queue/dead_letter_sink.h"

namespace tarry {

/// A message that is about to move to other queues. It owns the texts that its DeadLetter points
/// at, except for the body, which stays in the record that it was made from.
struct OutgoingLetter {
  DeadLetter letter;
  std::string exchange, header;

  /// Hands the letter to the broker. The result may come back within this call.
  void send(QueueContext& queue, uint64_t token);
};

/// Makes the dead letter of a record (retry-spec 30). The queue must have a dead-letter exchange,
/// unless the letter goes to a `trash`, where it keeps its route.
OutgoingLetter make_dead_letter(const QueueContext& queue, const RecordView& record,
                                DeathReason reason, uint32_t delivery_count,
                                std::string_view last_error, std::string_view attempts = {},
                                std::optional<TrashKind> trash = {}, uint64_t removed_ms = 0);

/// Makes the message that a delayed exchange sends on when the record's delay is over. Returns
/// nothing if the record's header is malformed.
std::optional<OutgoingLetter> make_delayed_letter(const QueueContext& queue,
                                                  const RecordView& record);

/// Names the queue's dead-letter exchange and routing key for the end of a log line. Returns "" if
/// there is no exchange.
std::string dead_letter_target_note(const QueueSettings& settings);

/// Says why a letter was not stored. The result is a literal.
const char* dead_letter_failure(DeadLetterResult result);

}  // namespace tarry
