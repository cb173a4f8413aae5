#include <algorithm>

#include "queue/core/queue_context.h"
#include "queue/retries/due_time.h"

namespace tarry {

uint64_t QueueContext::ttl_start_ms(const RecordView& record) const {
  if (!ttl_starts_when_due_) return record.published_ms;
  const DueTime due = due_time_of(*this, record.header);
  // A time that cannot be read may be any, so no TTL ends the halted job.
  return std::max(record.published_ms, due.error.empty() ? due.ms : kDueTimeMsMax);
}

}  // namespace tarry
