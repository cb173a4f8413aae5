#include "broker/policy/frameworks.h"

#include <algorithm>

#include "tarrymq/broker/pattern.h"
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

// http/protect/frameworks.h has the lines that `protect` prints for each.
constexpr FrameworkRow kFrameworkRows[] = {
    {"aio-pika", "aiopika", "routing-key,type", true},
    {"amqplib", "node nodejs", "type"},
    {"celery", "", "header:task", true, "header:eta"},
    {"dramatiq", "", "json:actor_name", true},
    {"faststream", "", "routing-key,type", true},
    {"golevelup", "golevelupnestjsrabbitmq nestjsrabbitmq", "routing-key"},
    {"java", "javaclient amqpclient", "type"},
    {"kicks", "sneakers", "routing-key,type", true},
    {"laravel", "", "json:displayName"},
    {"masstransit", "", "json:messageType.0"},
    {"nestjs", "nest", "json:pattern"},
    {"pika", "", "type"},
    {"rascal", "", "routing-key,type", true},
    {"spring", "springamqp springboot springrabbit", "header:__TypeId__"},
    {"symfony", "symfonymessenger messenger", "header:type", true},
};

}  // namespace

QueueRole role_by_name(std::string_view name) {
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
