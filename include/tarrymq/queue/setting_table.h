#pragma once

#include <span>
#include <string_view>
#include <variant>

#include "tarrymq/queue/flow.h"
#include "tarrymq/retry/retry_override.h"
#include "tarrymq/runtime/value_range.h"

// The retry and flow settings. Queue arguments, rules, overrides, definitions, stored fields, the
// OpenAPI document and the options of tarrymqctl all come from these rows. They are plain data,
// because tarrymqctl does not link this module.
namespace tarry {

struct SettingKey {
  template <class Value>
  using OfRetry = Value RetryOverride::*;
  template <class Value>
  using OfFlow = Value FlowSettings::*;

  const char* name;      // in JSON and in stored definitions
  const char* argument;  // of a queue, or "" if only rules and overrides have the setting
  ValueRange values;
  std::variant<OfRetry<std::optional<uint64_t>>, OfRetry<std::optional<std::string>>,
               OfRetry<RetryDelays>, OfFlow<std::optional<uint64_t>>, OfFlow<uint64_t>,
               OfFlow<uint32_t>, OfFlow<bool>, OfFlow<std::optional<Rate>>,
               OfFlow<std::optional<GroupBy>>, OfFlow<std::optional<KeySource>>, OfFlow<GroupOrder>,
               OfFlow<JobKeep>>
      member;
  const char* help;
  const char* needs = nullptr;  // an earlier flow setting, without which this one has no effect
};
using SettingKeys = std::span<const SettingKey>;

/// The delivery limit -1 of an argument or a policy, which is higher than any other (retry-spec 7).
/// A queue's effective settings have no limit in its place.
inline constexpr uint64_t kNoDeliveryLimit = static_cast<uint64_t>(-1);

namespace setting_table {

using enum ValueRange::Type;

constexpr ValueRange one_of(std::span<const std::string_view> words) {
  return {.type = word, .words = words};
}

inline constexpr std::string_view kTypes[] = {"all", "failed", "returned", "disabled"};
/// These three are in the order of their enums.
inline constexpr std::string_view kOrders[] = {"none", "keep", "strict"};
inline constexpr std::string_view kKeeps[] = {"last", "first"};
inline constexpr std::string_view kSources[] = {"header:NAME", "json:PATH",      "type",
                                                "routing-key", "correlation-id", "user-id",
                                                "queue",       "message-id"};
inline constexpr ValueRange kSourceList{.type = word_list, .max = 8, .words = kSources};
inline constexpr std::string_view kHeaderOnly[] = {"header:NAME"};
inline constexpr std::string_view kIdSources[] = {"message-id", "correlation-id", "header:NAME"};

// clang-format off
/// Definitions are stored in this order, so a new row goes to the end.
inline constexpr SettingKey kRetry[] = {
    {"min", "x-delayed-retry-min", {duration}, &RetryOverride::min_ms,
     "First delay, in ms or such as 30s"},
    {"multiplier", "x-delayed-retry-multiplier",
     {integer, 1, INT64_MAX, "a list of delays such as 10s,15s,22s gives any other growth"},
     &RetryOverride::multiplier,
     "Growth of the delay: 1 is constant, 2 or more is exponential; without one it is linear"},
    {"max", "x-delayed-retry-max", {duration}, &RetryOverride::max_ms,
     "Maximum length of one delay, in ms or such as 1h"},
    {"limit", "x-delivery-limit",
     {integer, 0, INT64_MAX, "-1 is only for arguments and policies, so give a large number"},
     &RetryOverride::limit, "Maximum number of redeliveries"},
    {"jitter", "x-delayed-retry-jitter", {percent, 0, 100}, &RetryOverride::jitter_percent,
     "Random variation of each delay, from 0 to 100 percent"},
    {"max_age", "x-delayed-retry-max-age", {duration}, &RetryOverride::max_age_ms,
     "Dead-letter a rejected message that is older than this, in ms or such as 1d"},
    {"delays", "x-delayed-retry-delays", {delays}, &RetryOverride::delays,
     "The delay of each retry, such as 1s,10s,1m,1h, instead of a first delay and a multiplier"},
    {"type", "x-delayed-retry-type", one_of(kTypes), &RetryOverride::type,
     "Which requeues are delayed: failed, returned or all; disabled gives no retries, and without "
     "a type rejections are delayed"},
    {"dead_letter_queue", "", {queue_name}, &RetryOverride::dead_letter_queue,
     "Keep dead letters in this durable queue, which is declared if it is missing"},
};

inline constexpr SettingKey kFlow[] = {
    {"group_by", "x-group-by", kSourceList, &FlowSettings::group_by,
     "Where the key of a group comes from: header:NAME, json:PATH, type, routing-key, "
     "message-id, correlation-id, user-id, a list such as type,json:data.tenant, or queue for a "
     "single group"},
    {"group_order", "x-group-order", one_of(kOrders), &FlowSettings::group_order,
     "none, keep (one message of a group at a time, in order) or strict (a group also halts "
     "instead of dead-lettering)", "group_by"},
    {"group_limit", "x-group-limit", {integer}, &FlowSettings::group_limit,
     "Maximum of unacknowledged deliveries of one group", "group_by"},
    {"group_rate", "x-group-rate", {rate}, &FlowSettings::group_rate,
     "Rate of each group, such as 10/s, 300/15m or '1000/h burst 50'", "group_by"},
    {"rate", "x-rate-limit", {rate}, &FlowSettings::rate,
     "Rate of the whole queue, such as 10/s, 300/15m or '1000/h burst 50'"},
    {"breaker_failures", "x-breaker-failures", {integer, 1, 100}, &FlowSettings::breaker_failures,
     "Open the circuit breaker when this many different messages fail in a row"},
    {"breaker_probe_max", "x-breaker-probe-max", {duration}, &FlowSettings::breaker_probe_max_ms,
     "Longest pause between probes, in ms or such as 10s", "breaker_failures"},
    {"breaker_hold_max", "x-breaker-hold-max", {duration}, &FlowSettings::breaker_hold_max_ms,
     "How long an open breaker spares the messages, in ms or such as 1d", "breaker_failures"},
    {"isolate_suspects", "x-isolate-suspects", {boolean}, &FlowSettings::isolate_suspects,
     "Count the loss of a worker only against the message that ends it"},
    {"job_due_by", "x-job-due-by", one_of(kHeaderOnly), &FlowSettings::job_due_by,
     "Hold a message until the time in this header, such as header:eta"},
    {"job_deadline", "x-job-deadline", {duration, 1000, UINT32_MAX}, &FlowSettings::job_deadline_ms,
     "Retry a job that is not finished within this time, in ms or such as 10m"},
    {"retry_rejected", "", {boolean}, &FlowSettings::retry_rejected,
     "Also retry a message that is rejected without requeue"},
    {"job_id_by", "x-job-id-by", one_of(kIdSources), &FlowSettings::job_id_by,
     "Where the id of a job comes from: message-id, correlation-id or header:NAME"},
    {"job_keep", "x-job-keep", one_of(kKeeps), &FlowSettings::job_keep,
     "last (a publish replaces the job with its id) or first (a publish with the id of a "
     "job is discarded as a duplicate)", "job_id_by"},
    {"job_window", "x-job-window", {duration, 1, 86'400'000}, &FlowSettings::job_window_ms,
     "With first, discard duplicates for this long even if the job has ended, in ms or such as 10m",
     "job_id_by"},
    {"breaker_by", "", kSourceList, &FlowSettings::breaker_by,
     "Where the kind of a job comes from, as for group_by; each kind has a breaker, and the order "
     "of delivery stays the same", "breaker_failures"},
};

/// What an operator may set for one group. The rows name no member of GroupException.
inline constexpr SettingKey kException[] = {
    {"limit", "x-group-limit", {integer}, {}, "Maximum of unacknowledged deliveries"},
    {"rate", "x-group-rate", {rate}, {}, "Rate of deliveries, such as 10/s"},
    {"paused", "", {boolean}, {}, "Deliver nothing from this group"},
};
// clang-format on

}  // namespace setting_table

inline constexpr SettingKeys kRetryRows = setting_table::kRetry, kFlowRows = setting_table::kFlow,
                             kExceptionRows = setting_table::kException;

/// Returns null if no row has this name, or this argument if `naming` says so.
constexpr const SettingKey* find_setting(SettingKeys keys, std::string_view name,
                                         const char* SettingKey::*naming = &SettingKey::name) {
  for (const SettingKey& key : keys) {
    if (key.*naming == name && !name.empty()) return &key;
  }
  return nullptr;
}

}  // namespace tarry
