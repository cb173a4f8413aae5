#include "broker/vhost/retry_arguments.h"

#include <string>

#include "broker/wording.h"
#include "tarrymq/retry/retry_override.h"
#include "tarrymq/runtime/retry_names.h"

namespace tarry {
namespace {

constexpr const char* kRetryMin = "x-delayed-retry-min";
constexpr const char* kNeedsRetryMin =
    "requires x-delayed-retry-min or x-delayed-retry-delays, and both are missing";

RetryValue as_retry_value(const FieldValue& value) {
  if (const auto number = value.integer()) return *number;
  return value_in_words(&value);
}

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

std::optional<ArgumentComplaint> check_retry_arguments(const QueueDeclare& declare,
                                                       QueueSettings& settings) {
  RetryOverride given;
  const FieldValue* type = declare.arguments.find(kRetryTypeArgument);
  if (auto set = set_retry_type(given, type && type->text() ? *type->text() : ""); type && !set) {
    return {{kRetryTypeArgument, "got " +
                                     (type->is_integer() ? type->to_text() : value_in_words(type)) +
                                     ", " + set.error()}};
  }
  const bool disabled = given.disables();
  const FieldValue* list = declare.arguments.find(kRetryDelaysArgument);
  for (const RetryKey& key : kRetryKeys) {
    const FieldValue* value = declare.arguments.find(key.argument);
    if (!value || &key == &kRetryLimitKey) continue;
    if (auto set = key.set(given, as_retry_value(*value)); !set)
      return {{key.argument, set.error()}};
    if (!given.min_ms && !list && !disabled) return {{key.argument, kNeedsRetryMin}};
  }
  if (list && !list->text()) {
    return {{kRetryDelaysArgument,
             "got " + value_in_words(list) + ", " + std::string(RetryDelays::kExpected)}};
  }
  if (list) {
    if (auto set = set_retry_delays(given, *list->text()); !set)
      return {{kRetryDelaysArgument, set.error()}};
  }
  if (type && !given.has_first_delay() && !disabled)
    return {{kRetryTypeArgument, std::string("any type other than disabled ") + kNeedsRetryMin}};
  const bool enabled = settings.retry_enabled = given.has_first_delay() && !disabled;
  settings.retry = with_override({}, given);

  // Clients that were written for RabbitMQ send -1 for "no limit" (retry-spec 3).
  const FieldValue* limit = declare.arguments.find(kRetryLimitKey.argument);
  if (limit && (enabled || limit->integer() != -1)) {
    if (auto set = kRetryLimitKey.set(given, as_retry_value(*limit)); !set)
      return {{kRetryLimitKey.argument, set.error() + (enabled ? "" : ", or -1 for no limit")}};
    settings.delivery_limit = given.limit;
  }
  if (!enabled) return std::nullopt;
  return conflict_with_retries(declare, list ? kRetryDelaysArgument : kRetryMin);
}

}  // namespace tarry
