#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/retry/policy.h"
#include "tarrymq/runtime/retry_names.h"

namespace tarry {

/// The name of a queue's companion must be a short string too (retry-spec 5).
inline constexpr size_t kRetryQueueNameBytesMax = 255 - kCompanionPrefix.size();

/// Retry settings of which each may be unset. An override (retry-spec 36), a retry rule and a
/// preview have this form. Each member has a row in queue/setting_table.h.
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

inline constexpr const char* kDeadLetterQueueKey = "dead_letter_queue";
inline constexpr const char* kRetryTypeArgument = "x-delayed-retry-type";
inline constexpr const char* kRetryDelaysArgument = "x-delayed-retry-delays";
inline constexpr const char* kFirstDelayMissing =
    "min is missing: it sets the first delay in milliseconds, unless delays lists them all";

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
