#pragma once

#include <algorithm>
#include <cstdint>

#include "tarrymq/queue/queue_handle.h"

namespace tarry {

/// Returns the counter of a message after one more delivery. It stops at its largest value.
inline uint32_t raised(uint32_t counter) { return counter == UINT32_MAX ? counter : counter + 1; }

/// How a delivery has ended, whether by a method, by a publish to amq.retry or by the broker.
struct DeliveryEnd {
  Outcome outcome = Outcome::ack;
  uint32_t counter = 0;  // that the delivery carried
  bool by_word = false;  // It came as an OwnWord.
  bool withdrawn = false;
  bool free = false;  // The counter stays, and the delivery limit is not checked (flow-spec 21).
  bool delayed = false;
  bool uncountable = false;     // The queue counts deliveries, but the disk refuses writes.
  bool record_matters = false;  // It may have expired, or its worker may have published a copy.
  bool is_spared = false;       // This return is no failure (retry-spec 55).
  bool expects_more = false;    // As in OwnWord.
  uint32_t least_delay_ms = 0;  // It is set aside after a crash (flow-spec 28).
  bool is_only_set_aside = false;
  uint32_t spared = 0;          // So many of the earlier ones were none.

  uint32_t earlier_failures() const { return counter - spared; }
  /// Returns the n of the delay (retry-spec 1).
  uint32_t delay_number() const {
    return std::max(is_spared ? earlier_failures() : raised(earlier_failures()), 1U);
  }
};

inline bool is_at_limit(const QueueSettings& settings, const DeliveryEnd& end) {
  if (!settings.delivery_limit || end.counter < *settings.delivery_limit || end.expects_more)
    return false;
  return !settings.limits_only_failures ||
         (!end.is_spared && end.earlier_failures() >= *settings.delivery_limit);
}

}  // namespace tarry
