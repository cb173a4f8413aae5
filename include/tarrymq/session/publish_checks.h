#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/session/vhost_port.h"

// The checks of a message's properties. Every message passes them when it enters the broker,
// whether over AMQP or over HTTP. Any thread may call them.
namespace tarry {

/// Checks user_id and expiration, and sets `ttl_ms` if the message has an expiration.
Result<void, PeerError> check_user_and_expiration(const PropertiesView& view, const Login& login,
                                                  VhostPort& vhost, uint32_t& ttl_ms);

/// Checks the headers CC and BCC. It returns the content header as queues store it, with BCC
/// hidden (amqp/origin_note.h), and without the headers of a receipt that a worker has copied.
Result<std::string, PeerError> check_sender_keys(const PropertiesView& view, ByteSpan header);

struct JobCancel {
  std::shared_ptr<QueueHandle> queue;
  std::string id;
};
/// Returns true if a publish to amq.retry with these properties cancels a job (job-spec 16).
bool is_job_cancel(const PropertiesView& view);
/// Checks such a publish, whose routing key is `queue` (job-spec 2 and 17).
Result<JobCancel, PeerError> check_job_cancel(const PropertiesView& view, std::string_view queue,
                                              const Actor& actor, VhostPort& vhost);

}  // namespace tarry
