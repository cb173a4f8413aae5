#pragma once

#include <string>
#include <string_view>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/queue/queue_settings.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

/// What a queue declaration says, checked.
struct CheckedQueue {
  QueueIdentity identity;
  /// By the arguments alone: policies are merged later, and the default delivery limit is not in
  /// here.
  QueueSettings settings;
};

/// Returns the type that x-queue-type names, or classic if it is missing or invalid.
QueueType queue_type_of(const FieldTable& arguments);
/// Streams are not implemented, so they have no QueueType.
bool asks_for_stream(const FieldTable& arguments);

/// Checks every argument of a declaration before anything is created. Errors: 406 that names the
/// argument, what it was and what is allowed; 540 for streams.
Result<CheckedQueue, PeerError> check_queue(const std::string& vhost, const QueueDeclare& declare);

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

}  // namespace tarry
