#pragma once

#include <algorithm>
#include <optional>
#include <string>

#include "http/api/common.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/runtime/duration.h"

namespace tarry::http {

struct StuckWorker {
  uint64_t since_ms;  // in broker time
  std::string text;
};

/// A worker is stuck if one delivery has kept it busy for `stuck_after_ms`, and for twice as long
/// as the queue's work is known to take. With 0, none is.
inline std::optional<StuckWorker> stuck_worker(const QueueSummary& queue, uint64_t now_ms,
                                               uint64_t stuck_after_ms) {
  const QueueNumbers& numbers = queue.numbers;
  const uint64_t since_ms = numbers[Figure::busy_since_ms];
  const uint64_t busy_ms = figure_age_ms(since_ms, now_ms);
  // Dramatiq's workers hold the messages of NAME.DQ until they are due.
  if (stuck_after_ms == 0 || queue.name.ends_with(".DQ") ||
      busy_ms < std::max(stuck_after_ms, 2 * numbers[Figure::longest_work_ms]))
    return std::nullopt;
  std::string text = "A worker has not finished its message for " + rough_duration_text(busy_ms);
  if (const uint64_t usual_ms = numbers[Figure::work_time_ms])
    text += ", though work usually takes " + rough_duration_text(usual_ms);
  if (const uint64_t ready = numbers[Figure::ready])
    text += ". " + counted(ready, "message is", "messages are") + " ready";
  return StuckWorker{since_ms, text + "."};
}

}  // namespace tarry::http
