#include "broker/policy/work_queues.h"

namespace tarry {

std::string_view why_no_work_queue(std::string_view name) {
  static const std::pair<Pattern, std::string_view> kinds[] = {
      {*Pattern::compile(R"(^(amq|spring)\.gen-|(^|\.)reply(\.|$))"), "named like a reply queue"},
      {*Pattern::compile(R"(\.pidbox$|^celeryev(\.|$))"), "named like a control queue"},
      {*Pattern::compile(R"(\.DQ$|^celery_delayed_\d+$|^delay_.*_\d+(_delay|_retry)?$)"),
       "named like a wait queue"},
      {*Pattern::compile(
           R"(\.XQ$|DLQ$|_(error|skipped)$|\.failed$|^(error|failed|failed-messages)$|)"
           R"((?i:(^|[._-])(dlq|dead[._-]?letters?)([._-]|$)|[._-]dead$))"),
       "named like a dead-letter queue"}};
  for (const auto& [pattern, reason] : kinds) {
    if (pattern.matches(name)) return reason;
  }
  return {};
}

std::string_view why_no_work_queue(const QueueIdentity& identity, const QueueEntry& entry) {
  // Work queues have such names too, so these need a second sign.
  static const Pattern waits =
      *Pattern::compile(R"((?i)(^|[._-])(wait|delay|delayed|retry)([._\d-]|$))");
  static const Pattern replies =
      *Pattern::compile(R"((?i)repl(y|ies)|response|_bus_|^[\da-f]{8}-[\da-f-]{27}$)");
  const QueueSettings& declared = *entry.declared;
  if (identity.exclusive) return "exclusive to one connection";
  if (declared.dead_letter_exchange &&
      declared.message_ttl_ms.value_or(UINT64_MAX) <= kWaitTtlMsMax)
    return "declared like a wait queue, with a TTL and a dead-letter exchange";
  if ((declared.dead_letter_exchange || entry.definition.find("dead-letter-exchange")) &&
      waits.matches(identity.name))
    return "named like a wait queue";
  if ((identity.auto_delete || !identity.durable || declared.expires_ms) &&
      replies.matches(identity.name))
    return "named like a reply queue";
  return why_no_work_queue(identity.name);
}

}  // namespace tarry
