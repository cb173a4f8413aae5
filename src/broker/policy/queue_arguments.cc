#include "broker/policy/queue_arguments.h"

#include <algorithm>
#include <vector>

#include "tarrymq/queue/setting_table.h"
#include "tarrymq/queue/stream.h"

namespace tarry {
namespace argument_table {

using Type = ArgumentValues::Type;
using enum QueueArgument::Use;

constexpr ArgumentValues integer(int64_t min = 0, int64_t max = INT64_MAX) {
  return {Type::integer, min, max};
}
constexpr ArgumentValues one_of(std::span<const std::string_view> words) {
  return {Type::word, 0, 0, words};
}
constexpr ArgumentValues kBoolean{Type::boolean}, kName{Type::name}, kText{Type::text},
    kAny{Type::any};

constexpr std::string_view kOverflows[] = {"drop-head", "reject-publish", "reject-publish-dlx"};
constexpr std::string_view kStrategies[] = {"at-most-once", "at-least-once"};
constexpr std::string_view kTypes[] = {"classic", "quorum", "stream"};
constexpr std::string_view kModes[] = {"default", "lazy"};
constexpr std::string_view kLocators[] = {"client-local", "balanced", "random", "least-leaders"};

/// A delivery limit of -1 becomes kNoDeliveryLimit.
template <auto Setting>
void lower(const FieldValue& value, CheckedQueue& queue) {
  auto& setting = queue.settings.*Setting;
  setting = std::min(setting.value_or(UINT64_MAX), static_cast<uint64_t>(*value.integer()));
}
template <auto Setting>
void assign(const FieldValue& value, CheckedQueue& queue) {
  queue.settings.*Setting = *value.text();
}
void set_overflow(const FieldValue& value, CheckedQueue& queue) {
  const auto* word = std::ranges::find(kOverflows, *value.text());  // in the order of Overflow
  queue.settings.overflow = static_cast<Overflow>(word - std::begin(kOverflows));
}
void set_strategy(const FieldValue& value, CheckedQueue& queue) {
  queue.settings.dead_letter_at_least_once = *value.text() == "at-least-once";
}
void set_max_age(const FieldValue& value, CheckedQueue& queue) {
  queue.settings.max_age_ms = parse_stream_age(*value.text());
}
void set_max_priority(const FieldValue& value, CheckedQueue& queue) {
  queue.identity.max_priority = static_cast<uint16_t>(*value.integer());
}
void set_single_active(const FieldValue& value, CheckedQueue& queue) {
  queue.identity.single_active_consumer = *value.boolean();
}

/// An argument that is not here is stored and ignored.
constexpr QueueArgument kRows[] = {
    {"x-message-ttl", integer(), kQueues | kPolicies, lower<&QueueSettings::message_ttl_ms>},
    {"x-expires", integer(1), kQueues | kPolicies, lower<&QueueSettings::expires_ms>},
    {"x-max-length", integer(), kAllTypes | kPolicies, lower<&QueueSettings::max_length>},
    {"x-max-length-bytes", integer(), kAllTypes | kPolicies | kStreamPolicy,
     lower<&QueueSettings::max_length_bytes>},
    {"x-consumer-timeout", integer(), kAllTypes | kStreamPolicy,
     lower<&QueueSettings::consumer_timeout_ms>},
    {"x-overflow", one_of(kOverflows), kQueues | kPolicies, set_overflow},
    {"x-dead-letter-exchange", kName, kQueues | kPolicy,
     assign<&QueueSettings::dead_letter_exchange>},
    {"x-dead-letter-routing-key", kName, kQueues | kPolicy,
     assign<&QueueSettings::dead_letter_routing_key>},
    {"x-dead-letter-strategy", one_of(kStrategies), kQueues | kPolicy, set_strategy},
    {"x-max-priority", integer(0, 255), kQueues, set_max_priority},
    {"x-single-active-consumer", kBoolean, kQueues, set_single_active},
    {"x-message-deduplication", kBoolean, kQueues},
    {"x-queue-type", one_of(kTypes), kAllTypes},
    {"x-max-age", {Type::age}, kStream | kStreamPolicy, set_max_age},
    {"x-stream-max-segment-size-bytes", integer(0, 3'000'000'000), kStream | kStreamPolicy,
     lower<&QueueSettings::segment_bytes>},
    {kStreamSource, kName, kQueues},
    {"x-stream-offset", kAny, kAllTypes | kFeed},
    {"x-stream-filter", kAny, kAllTypes | kFeed},
    {"x-stream-match-unfiltered", kAny, kAllTypes | kFeed},
    {"x-filter-match-type", kAny, kAllTypes | kFeed},
    // all_rows() adds the other retry and flow settings. retry_keys.h has those of policies.
    {"x-delivery-limit", integer(-1), kQueues | kPolicies | kSetting,
     lower<&QueueSettings::delivery_limit>},
    // Exchanges have these too, or alone. deduplication_of() and the routing module check them.
    {"x-cache-size", integer(), 0},
    {"x-cache-ttl", integer(), 0},
    {"x-deduplication-header", kName, 0},
    {"x-delayed-exchange", kBoolean, 0},
    {"x-alternate-exchange", kName, kStreamPolicy},
    // Only policies have these, and the links read them.
    {"x-federation-upstream", kName, kPolicy},
    {"x-federation-upstream-set", kName, kPolicy},
    {"x-federation-upstream-pattern", kText, kPolicy},
    // These are about RabbitMQ's queue files, clusters and streams. What it refuses is refused here
    // too, so that a setting which does nothing does not look like one that works.
    {"x-queue-mode", one_of(kModes), kQueues | kPolicy | kNoEffect},
    {"x-queue-version", integer(1, 2), kQueues | kPolicies | kNoEffect},
    {"x-max-in-memory-length", integer(), kQuorum | kPolicies | kNoEffect},
    {"x-max-in-memory-bytes", integer(), kQuorum | kPolicies | kNoEffect},
    {"x-queue-leader-locator", one_of(kLocators), kAllTypes | kNoEffect},
    {"x-queue-leader-locator", kText, kStreamPolicy | kNoEffect},
    {"x-queue-master-locator", kAny, kAllTypes | kNoEffect},
    {"x-queue-master-locator", kText, kPolicies | kNoEffect},
    {"x-consumer-disconnected-timeout", integer(),
     kAllTypes | kPolicies | kStreamPolicy | kNoEffect},
    {"x-quorum-initial-group-size", integer(1), kQuorum | kNoEffect},
    {"x-quorum-target-group-size", integer(1), kQuorum | kNoEffect},
    {"x-target-group-size", integer(1), kPolicies | kNoEffect},
    {"x-initial-cluster-size", integer(1), kStream | kStreamPolicy | kNoEffect},
    {"x-stream-filter-size-bytes", integer(16, 255), kStream | kStreamPolicy | kNoEffect},
};

std::vector<QueueArgument> all_rows() {
  std::vector<QueueArgument> rows(std::begin(kRows), std::end(kRows));
  for (const SettingKeys keys : {kRetryRows, kFlowRows}) {
    for (const SettingKey& key : keys) {
      if (*key.argument && std::ranges::count(kRows, key.argument, &QueueArgument::name) == 0)
        rows.push_back({key.argument, kAny, kQueues | kSetting});
    }
  }
  return rows;
}

}  // namespace argument_table

bool ArgumentValues::include(const FieldValue& value) const {
  if (type == Type::integer) return value.integer() >= min && value.integer() <= max;
  if (type == Type::boolean) return value.boolean().has_value();
  if (type == Type::word) return value.text() && std::ranges::count(words, *value.text()) > 0;
  if (type == Type::age) return value.text() && parse_stream_age(*value.text());
  return type == Type::any || value.text();
}

std::string ArgumentValues::expected() const {
  if (type == Type::integer) {
    return "expected an integer of at least " + std::to_string(min) +
           (max == INT64_MAX ? "" : " and at most " + std::to_string(max));
  }
  if (type == Type::age) return "expected " + std::string(kStreamAgeForm);
  if (type != Type::word) return type == Type::boolean ? "expected a boolean" : "expected a string";
  return setting_table::one_of(words).expected();
}

std::span<const QueueArgument> queue_arguments() {
  static const std::vector<QueueArgument> rows = argument_table::all_rows();
  return rows;
}

const QueueArgument* find_queue_argument(std::string_view name) {
  for (const QueueArgument& row : queue_arguments()) {
    if (row.name == name && row.is_argument()) return &row;
  }
  return nullptr;
}

const QueueArgument* find_policy_key(std::string_view key, bool of_operator) {
  for (const QueueArgument& row : queue_arguments()) {
    if (row.key() == key && row.is_policy_key(of_operator)) return &row;
  }
  return nullptr;
}

void respell_stream_age(FieldTable& table, std::string_view key) {
  FieldValue* value = table.find(key);
  std::string age = value && value->text() ? *value->text() : "";
  if (!age.ends_with('d') || !parse_stream_age(age)) return;
  age.back() = 'D';
  *value = FieldValue::text(age);
}

}  // namespace tarry
