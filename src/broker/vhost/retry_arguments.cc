#include "broker/vhost/retry_arguments.h"

#include <string>

#include "broker/vhost/declare.h"
#include "broker/wording.h"
#include "tarrymq/broker/setting_values.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/retry_names.h"

namespace tarry {
namespace {

constexpr const SettingKey& kLimitKey = *find_setting(kRetryRows, "limit");
constexpr const char* kRetryMin = "x-delayed-retry-min";
constexpr const char* kNeedsRetryMin =
    "requires x-delayed-retry-min or x-delayed-retry-delays, and both are missing";

/// Returns what keeps this queue from having retries (retry-spec 5).
std::optional<ArgumentComplaint> conflict_with_retries(const QueueDeclare& declare,
                                                       const std::string& enabler) {
  if (const FieldValue* on = declare.arguments.find("x-message-deduplication");
      on && on->boolean() == true) {
    return {{"x-message-deduplication",
             "a queue with " + enabler + " does not support message deduplication"}};
  }
  if (declare.name.size() <= kRetryQueueNameBytesMax) return std::nullopt;
  return {{enabler, "the queue name has " + std::to_string(declare.name.size()) +
                        " bytes, but at most " + std::to_string(kRetryQueueNameBytesMax) +
                        " are allowed, because waiting messages are kept in '" +
                        companion_name("<queue>'")}};
}

}  // namespace

bool has_retry_type_alone(const FieldTable& arguments) {
  const FieldValue* type = arguments.find(kRetryTypeArgument);
  return type && type->to_text() != "disabled" && !arguments.find(kRetryMin) &&
         !arguments.find(kRetryDelaysArgument);
}

std::optional<ArgumentComplaint> check_retry_arguments(const QueueDeclare& declare,
                                                       QueueSettings& settings) {
  FieldTable arguments = declare.arguments;
  arguments.erase(kLimitKey.argument);
  const auto values = read_settings(kRetryRows, arguments, &SettingKey::argument);
  if (!values) return values.error();
  const RetryOverride given = retry_override_of(*values);
  // In RabbitMQ, a policy may supply the minimum for a type, as a rule does here (retry-spec 4).
  for (const auto& [name, value] : values->entries) {
    if (name != "type" && !given.has_first_delay() && !given.disables())
      return {{find_setting(kRetryRows, name)->argument, kNeedsRetryMin}};
  }
  const bool enabled = settings.retry_enabled = given.has_first_delay() && !given.disables();
  settings.retry = with_override({}, given);

  // Clients that were written for RabbitMQ send -1 for "no limit" (retry-spec 3).
  const FieldValue* limit = declare.arguments.find(kLimitKey.argument);
  if (limit && !is_same_setting(kLimitKey.argument, *limit, FieldValue::int64(-1))) {
    SettingKey key = kLimitKey;
    key.values.advice = "give -1 for no limit";
    const auto read = read_setting(key, *limit);
    if (!read) return {{kLimitKey.argument, read.error()}};
    settings.delivery_limit = static_cast<uint64_t>(*read->integer());
  }
  if (!enabled) return std::nullopt;
  // No other broker takes this on a classic queue, so there it is more likely a mistake.
  if (limit && !settings.delivery_limit && queue_type_of(declare.arguments) != QueueType::quorum) {
    return {{kLimitKey.argument,
             "got -1, expected an integer >= 0; retries without a limit need a quorum queue or a "
             "policy"}};
  }
  return conflict_with_retries(declare, given.delays ? kRetryDelaysArgument : kRetryMin);
}

}  // namespace tarry
