#pragma once

#include <memory>

#include "tarrymq/broker/objects.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

/// What the broker offers to the HTTP API. Each resource has a header in management/.
///
/// Any thread may call the operations, and none blocks. What is listed about names, arguments and
/// bindings is read-after-write. An answer comes exactly once, on any thread, at once or later. An
/// `Answer<bool>` to a put or a declaration tells whether the object is new. An error is a
/// PeerError with an AMQP reply code (403, 404, 405, 406) or, where only HTTP knows the case, 400
/// or 409. Operations that take a Login check its permissions as AMQP does. The others check
/// nothing, and http decides by the user's tags who may call them.
///
/// Listings read the broker in slices, so they do not show a single instant. An object that exists
/// throughout the call appears exactly once. They may take long, so a shard should not call them.
struct Management {
  std::shared_ptr<class UserOperations> users;
  std::shared_ptr<class PermissionOperations> permissions;
  std::shared_ptr<class VhostOperations> vhosts;
  std::shared_ptr<class NodeOperations> node;
  std::shared_ptr<class ExchangeOperations> exchanges;
  std::shared_ptr<class QueueOperations> queues;
  std::shared_ptr<class ConnectionOperations> connections;
  std::shared_ptr<class PolicyOperations> policies;
  std::shared_ptr<class ParameterOperations> parameters;
  std::shared_ptr<class DefinitionOperations> definitions;
  std::shared_ptr<class RetryOperations> retries;
  std::shared_ptr<class RetryRuleOperations> retry_rules;
  std::shared_ptr<class FlowOperations> flows;
  std::shared_ptr<class AuditOperations> audit;
  std::shared_ptr<class FailureOperations> failures;
  std::shared_ptr<class ImportOperations> imports;
  std::shared_ptr<class LinkOperations> links;
  std::shared_ptr<class StreamOperations> streams;
  std::shared_ptr<class RecordOperations> records;
  std::shared_ptr<class ScheduleOperations> schedules;
};

inline constexpr const char* kTokenOwnsNothing =
    "a link or schedule runs with its owner's present rights, and those of a token end with the "
    "token; an administrator can name a local user with the tag policymaker as the owner (--owner "
    "in "
    "tarrymqctl, ?owner= in the API)";

/// Returns the scope of the vhosts in which a login has permissions.
inline Scope scope_of(const Login& login, std::string vhost) {
  if (login.unrestricted) return {std::move(vhost)};
  return {std::move(vhost), login.user, login.token};
}

}  // namespace tarry
