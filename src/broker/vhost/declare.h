#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "broker/policy/queue_arguments.h"
#include "tarrymq/amqp/field_table.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/queue/stream.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

inline constexpr std::string_view kInitialOffset = "x-stream-initial-offset";

/// Returns the type that x-queue-type names, or classic if it is missing or invalid.
QueueType queue_type_of(const FieldTable& arguments);
/// Returns what the arguments of a queue with x-stream-source say about its start and its filter.
Result<ReaderOptions, ArgumentComplaint> feed_options_of(const FieldTable& arguments);

/// Says where the retries may come from that some flow arguments need.
enum class RetriesFrom : uint8_t { arguments, anywhere };

/// Checks every argument of a declaration before anything is created. Errors: 406 that names the
/// argument, what it was and what is allowed.
Result<CheckedQueue, PeerError> check_queue(const std::string& vhost, const QueueDeclare& declare,
                                            RetriesFrom retries = RetriesFrom::arguments);

/// Checks an argument that has no effect here as RabbitMQ would. Returns the text that follows
/// "invalid arg '...' for queue '...' in vhost '...'", if the argument is refused.
std::optional<std::string> foreign_complaint(std::string_view argument, const FieldValue& value,
                                             QueueType type);
/// Returns 406 for the first such argument. This is not part of check_queue(), because a queue that
/// is already stored, or in a definitions file, must not be lost for one of them.
Result<void, PeerError> check_foreign_arguments(const std::string& vhost,
                                                const QueueDeclare& declare);

/// Returns 406 if a new stream has a bad initial offset. That argument has no row in the table,
/// because a repeated declaration need not have the same value.
Result<void, PeerError> check_initial_offset(const std::string& vhost, const QueueDeclare& declare);

/// What there is of a queue, for comparing with a new declaration of it.
struct ExistingQueue {
  bool durable, auto_delete;
  const FieldTable& arguments;
};
/// Compares the flags and each argument that this broker knows, numbers by value (retry-spec 6).
/// The caller checks exclusiveness.
Result<void, PeerError> check_queue_equivalent(const std::string& vhost,
                                               const QueueDeclare& declare,
                                               const ExistingQueue& existing);

/// Returns true if the arguments ask for a type of retries, but give no first delay.
bool has_retry_type_alone(const FieldTable& arguments);

/// Checks the x-delayed-retry arguments and x-delivery-limit, and that the rest of the declaration
/// allows retries (retry-spec 3 to 5). It returns the first fault, or else fills in `settings`.
std::optional<ArgumentComplaint> check_retry_arguments(const QueueDeclare& declare,
                                                       QueueSettings& settings);

}  // namespace tarry
