#include "broker/policy/work_queues.h"

#include "broker/policy/frameworks.h"

namespace tarry {
namespace {

/// A longer TTL is taken for a limit on the age of jobs, and not for a delay.
constexpr uint32_t kWaitTtlMsMax = 86'400'000;

}  // namespace

QueueRole role_of(const QueueIdentity& identity, const QueueSettings& declared,
                  const FieldTable& definition) {
  // Work queues have such names too, so these need a second sign.
  static const Pattern waits =
      *Pattern::compile(R"((?i)(^|[._-])(wait|delay|delayed|retry)([._\d-]|$))");
  static const Pattern replies =
      *Pattern::compile(R"((?i)repl(y|ies)|response|_bus_|^[\da-f]{8}-[\da-f-]{27}$)");
  if (identity.exclusive) return {QueueRole::exclusive, "exclusive to one connection"};
  if ((declared.dead_letter_exchange || definition.find("dead-letter-exchange")) &&
      waits.matches(identity.name))
    return kWaitRole;
  if ((identity.auto_delete || !identity.durable || declared.expires_ms) &&
      replies.matches(identity.name))
    return kReplyRole;
  const QueueRole by_name = role_by_name(identity.name);
  if (by_name.kind == QueueRole::work && declared.dead_letter_exchange &&
      declared.message_ttl_ms.value_or(UINT64_MAX) <= kWaitTtlMsMax)
    return {QueueRole::wait_or_work,
            "declared like a wait queue, with a TTL and a dead-letter exchange"};
  return by_name;
}

RuledQueue ruled_queue(const QueueIdentity& identity, const QueueSettings& declared,
                       const FieldTable& definition) {
  return {identity.name, identity.type,
          role_of(identity, declared, definition).kind == QueueRole::work,
          identity.durable && !identity.auto_delete};
}

}  // namespace tarry
