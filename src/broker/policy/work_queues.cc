#include "broker/policy/work_queues.h"

namespace tarry {
namespace {

/// A longer TTL is taken for a limit on the age of jobs, and not for a delay.
constexpr uint32_t kWaitTtlMsMax = 86'400'000;

constexpr QueueRole kReplyRole{QueueRole::reply, "named like a reply queue"},
    kWaitRole{QueueRole::wait, "named like a wait queue"};

}  // namespace

QueueRole role_of(std::string_view name) {
  static const std::pair<Pattern, QueueRole> kinds[] = {
      {*Pattern::compile(R"(^(amq|spring)\.gen-|(^|\.)reply(\.|$))"), kReplyRole},
      {*Pattern::compile(R"(\.pidbox$|^celeryev(\.|$))"),
       {QueueRole::control, "named like a control queue"}},
      {*Pattern::compile(R"(\.DQ$|^celery_delayed_\d+$|^delay_.*_\d+(_delay|_retry)?$)"),
       kWaitRole},
      {*Pattern::compile(
           R"(\.XQ$|DLQ$|_(error|skipped)$|\.failed$|^(error|failed|failed-messages)$|)"
           R"((?i:(^|[._-])(dlq|dead[._-]?letters?)([._-]|$)|[._-]dead$))"),
       {QueueRole::dead_letter, "named like a dead-letter queue"}}};
  for (const auto& [pattern, role] : kinds) {
    if (pattern.matches(name)) return role;
  }
  return {};
}

QueueRole role_of(const QueueIdentity& identity, const QueueEntry& entry) {
  // Work queues have such names too, so these need a second sign.
  static const Pattern waits =
      *Pattern::compile(R"((?i)(^|[._-])(wait|delay|delayed|retry)([._\d-]|$))");
  static const Pattern replies =
      *Pattern::compile(R"((?i)repl(y|ies)|response|_bus_|^[\da-f]{8}-[\da-f-]{27}$)");
  const QueueSettings& declared = *entry.declared;
  if (identity.exclusive) return {QueueRole::exclusive, "exclusive to one connection"};
  if ((declared.dead_letter_exchange || entry.definition.find("dead-letter-exchange")) &&
      waits.matches(identity.name))
    return kWaitRole;
  if ((identity.auto_delete || !identity.durable || declared.expires_ms) &&
      replies.matches(identity.name))
    return kReplyRole;
  const QueueRole by_name = role_of(identity.name);
  if (by_name.kind == QueueRole::work && declared.dead_letter_exchange &&
      declared.message_ttl_ms.value_or(UINT64_MAX) <= kWaitTtlMsMax)
    return {QueueRole::wait_or_work,
            "declared like a wait queue, with a TTL and a dead-letter exchange"};
  return by_name;
}

RuledQueue ruled_queue(const QueueIdentity& identity, const QueueEntry& entry) {
  return {identity.name, identity.type, role_of(identity, entry).kind == QueueRole::work,
          identity.durable && !identity.auto_delete};
}

}  // namespace tarry
