// All that the choice of settings knows about frameworks: the names of their queues, and what
// `protect` turns on for each.
#include <algorithm>

#include "broker/policy/work_queues.h"
#include "tarrymq/broker/protect_options.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

struct FrameworkRow {
  std::string_view name;
  std::string_view spellings;  // other names, with only their letters
  const char* kind;            // where the kind of a job comes from
  bool rejects_without_requeue = false;
  const char* due_by = nullptr;
};

// http/protect/frameworks/ has what `protect` prints for each.
constexpr FrameworkRow kFrameworkRows[] = {
    {"aio-pika", "aiopika", "routing-key,type", true},
    {"amqp-connection-manager", "amqpconnectionmanager", "type"},
    {"amqp091-go", "go golang amqpgo", "type"},
    {"amqplib", "node nodejs", "type"},
    {"bunny", "ruby", "type"},
    {"celery", "", "header:task", true, "header:eta"},
    {"dramatiq", "", "json:actor_name", true},
    {"faststream", "", "routing-key,type", true},
    {"golevelup", "golevelupnestjsrabbitmq nestjsrabbitmq", "routing-key"},
    {"java", "javaclient amqpclient", "type"},
    {"kicks", "sneakers", "routing-key,type", true},
    {"lapin", "rust", "type"},
    {"laravel", "", "json:displayName"},
    {"masstransit", "", "json:messageType.0"},
    {"nestjs", "nest", "json:pattern"},
    {"pika", "", "type"},
    {"rascal", "", "routing-key,type", true},
    {"spring", "springamqp springboot springrabbit", "header:__TypeId__"},
    {"symfony", "symfonymessenger messenger", "header:type", true},
};

/// A longer TTL is taken for a limit on the age of jobs, and not for a delay.
constexpr uint32_t kWaitTtlMsMax = 86'400'000;

std::string_view why_no_work_queue(const QueueIdentity& identity, const QueueSettings& declared,
                                   const FieldTable& definition) {
  constexpr std::string_view kReply = "named like a reply queue", kWait = "named like a wait queue";
  // Work queues have such names too, so these need a second sign.
  static const Pattern waits =
      *Pattern::compile(R"((?i)(^|[._-])(wait|delay|delayed|retry)([._\d-]|$))");
  static const Pattern replies =
      *Pattern::compile(R"((?i)repl(y|ies)|response|_bus_|^[\da-f]{8}-[\da-f-]{27}$)");
  static const std::pair<Pattern, std::string_view> names[] = {
      {*Pattern::compile(R"(^(amq|spring)\.gen-|(^|\.)reply(\.|$))"), kReply},
      {*Pattern::compile(R"(\.pidbox$|^celeryev(\.|$))"), "named like a control queue"},
      {*Pattern::compile(R"(\.DQ$|^celery_delayed_\d+$|^delay_.*_\d+(_delay|_retry)?$)"), kWait},
      {*Pattern::compile(
           R"(\.XQ$|DLQ$|_(error|skipped)$|\.failed$|^(error|failed|failed-messages)$|)"
           R"((?i:(^|[._-])(dlq|dead[._-]?letters?)([._-]|$)|[._-]dead$))"),
       "named like a dead-letter queue"}};
  if (identity.exclusive) return kExclusiveQueue;
  if ((declared.dead_letter_exchange || definition.find("dead-letter-exchange")) &&
      waits.matches(identity.name))
    return kWait;
  if ((identity.auto_delete || !identity.durable || declared.expires_ms) &&
      replies.matches(identity.name))
    return kReply;
  for (const auto& [pattern, reason] : names) {
    if (pattern.matches(identity.name)) return reason;
  }
  if (declared.dead_letter_exchange &&
      declared.message_ttl_ms.value_or(UINT64_MAX) <= kWaitTtlMsMax)
    return "declared like a wait queue, with a TTL and a dead-letter exchange";
  return {};
}

}  // namespace

RuledQueue ruled_queue(const QueueIdentity& identity, const QueueSettings& declared,
                       const FieldTable& definition) {
  return {identity.name, identity.type, why_no_work_queue(identity, declared, definition),
          identity.durable && !identity.auto_delete && !identity.exclusive};
}

std::vector<std::string_view> framework_names() {
  std::vector<std::string_view> names;
  for (const FrameworkRow& row : kFrameworkRows) names.push_back(row.name);
  return names;
}

Result<void, std::string> ProtectOptions::set_framework(std::string_view spelling) {
  std::string word = in_lower_case(spelling), known;
  std::erase_if(word, [](char c) { return c < 'a' || c > 'z'; });
  for (const FrameworkRow& row : kFrameworkRows) {
    add_listed(known, row.name);
    if (row.name != word && std::ranges::count(items_of(row.spellings, " "), word) == 0) continue;
    framework = row.name;
    if (row.due_by) suggested.set("job_due_by", FieldValue::text(row.due_by));
    if (row.rejects_without_requeue) suggested.set("retry_rejected", FieldValue::boolean(true));
    suggested.set("breaker_by", FieldValue::text(row.kind));
    return {};
  }
  return "framework: got '" + std::string(spelling) + "', expected one of " + known;
}

}  // namespace tarry
