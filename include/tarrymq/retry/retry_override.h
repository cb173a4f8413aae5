#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "tarrymq/retry/policy.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/retry_names.h"

namespace tarry {

/// The name of a queue's companion must be a short string too (retry-spec 5).
inline constexpr size_t kRetryQueueNameBytesMax = 255 - kCompanionPrefix.size();

/// Retry settings of which each may be unset. An override (retry-spec 36), a retry rule and a
/// preview have this form. Ranges are those of the arguments (retry-spec, sections 1 and 7).
struct RetryOverride {
  std::optional<uint64_t> min_ms, multiplier, max_ms, limit, jitter_percent, max_age_ms;
  RetryDelays delays{};
  std::optional<std::string> dead_letter_queue{};  // It counts with and without retries.
  std::optional<std::string> type{};               // a value of x-delayed-retry-type
  bool disables() const { return type == "disabled"; }
  /// Whether these settings turn retries on, unless they are disabled (flow-spec 31).
  bool has_first_delay() const { return min_ms || delays; }
  bool empty() const { return *this == RetryOverride(); }
  /// Whether anything is set that has an effect only with retries.
  bool needs_retries() const;
  friend bool operator==(const RetryOverride&, const RetryOverride&) = default;
};

/// An integer, or else a description of the value for an error text.
using RetryValue = std::variant<int64_t, std::string>;

/// A numeric setting with its key in JSON and in stored definitions, its queue argument and its
/// range.
struct RetryKey {
  const char* name;
  const char* argument;
  std::optional<uint64_t> RetryOverride::*value;
  int64_t min, max;
  std::string_view unit;

  /// The error says what the value was and what is allowed.
  Result<void, std::string> set(RetryOverride& out, const RetryValue& given) const;
};
inline constexpr std::array<RetryKey, 6> kRetryKeys{{
    {"min", "x-delayed-retry-min", &RetryOverride::min_ms, 1, INT64_MAX, " (milliseconds)"},
    {"multiplier", "x-delayed-retry-multiplier", &RetryOverride::multiplier, 1, INT64_MAX, ""},
    {"max", "x-delayed-retry-max", &RetryOverride::max_ms, 1, INT64_MAX, " (milliseconds)"},
    {"limit", "x-delivery-limit", &RetryOverride::limit, 0, INT64_MAX, ""},
    {"jitter", "x-delayed-retry-jitter", &RetryOverride::jitter_percent, 0, 100, " (percent)"},
    {"max_age", "x-delayed-retry-max-age", &RetryOverride::max_age_ms, 1, INT64_MAX,
     " (milliseconds)"},
}};
inline constexpr const RetryKey& kRetryLimitKey = kRetryKeys[3];
inline constexpr const char* kRetryDelaysKey = "delays";
inline constexpr const char* kDeadLetterQueueKey = "dead_letter_queue";
inline constexpr const char* kRetryTypeKey = "type";
inline constexpr const char* kRetryTypeArgument = "x-delayed-retry-type";
inline constexpr const char* kRetryDelaysArgument = "x-delayed-retry-delays";
inline constexpr const char* kFirstDelayMissing =
    "min is missing: it sets the first delay in milliseconds, unless delays lists them all";

/// Sets the list of delays, after all other values of the same source, because it excludes two of
/// them (flow-spec 31). The error says what is allowed.
Result<void, std::string> set_retry_delays(RetryOverride& out, std::string_view text);

/// `word` is "" for a value that is no string. The error says what is allowed.
Result<void, std::string> set_retry_type(RetryOverride& out, std::string_view word);

/// The error names the key and says what is allowed.
Result<void, std::string> set_dead_letter_queue(RetryOverride& out, std::string_view name);

/// Returns `settings` with each unset value taken from `fallback`. The first of the two that has
/// a minimum or a list of delays decides between them (flow-spec 31).
RetryOverride with_fallback(RetryOverride settings, const RetryOverride& fallback);

/// Sets one value by its key in the HTTP API: min, multiplier, max, limit, jitter or max_age
/// (retry-spec, section 8). The error names the key, what the value was and what is allowed.
Result<void, std::string> set_retry_value(RetryOverride& out, std::string_view key,
                                          const RetryValue& value);

/// The declared settings with the changes over them (the limit is not among them).
RetrySettings with_override(RetrySettings declared, const RetryOverride& changes);

/// The longest list that a schedule shows; its sums are of all retries.
inline constexpr size_t kScheduleListMax = 1000;

/// What will happen to a message that is rejected every time: the delays before the 1st, 2nd ...
/// retry, without jitter. It ends where the message is older than the largest age for certain
/// (not looked at behind the list).
struct RetrySchedule {
  std::vector<uint64_t> delays_ms;  // the first kScheduleListMax
  uint64_t total_ms = 0;            // of all of them, saturating: until the dead letter
  uint64_t deliveries_max = 1;      // the first one included
  bool cut = false;                 // there are more than the list shows
};
RetrySchedule retry_schedule(const RetrySettings& settings, uint64_t limit);

}  // namespace tarry
