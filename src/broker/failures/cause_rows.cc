#include "broker/failures/cause_rows.h"

#include <algorithm>

namespace tarry {

const std::string& failed_in(const QueueIdentity& holder, const CauseCount& count) {
  return holder.type == QueueType::trash ? holder.name : count.queue;
}

void add_to_row(CauseRow& row, const QueueIdentity& holder, const CauseCount& count) {
  if (row.cause.empty())
    row = {holder.vhost, failed_in(holder, count), count.cause, count.example, count.id};
  if (count.first_ms > 0 && (row.first_ms == 0 || count.first_ms < row.first_ms))
    row.first_ms = count.first_ms;
  row.last_ms = std::max(row.last_ms, count.last_ms);
  if (holder.type == QueueType::trash) {
    row.dropped += count.count;
    return;
  }
  (count.reason.empty() ? row.waiting : row.dead) += count.count;
  row.due += count.due;
  if (count.snoozed) {
    row.snoozed += count.count;
  } else if (count.reason.empty()) {
    row.failed_waiting += count.count - count.due;
    row.failed_due += count.due;
  }
  row.breaker_since_ms = std::max(row.breaker_since_ms, count.breaker_since_ms);
  if (count.reason.empty()) return;
  row.reasons[count.reason] += count.count;
  row.stored_in[holder.name] += count.count;
  row.last_dead_ms = std::max(row.last_dead_ms, count.last_ms);
}

void keep_readable(CauseCensus& census, const QueueIdentity& holder, const LetterReader& reader) {
  if (!reader.may_read(holder.name)) census.snoozed = 0;
  std::erase_if(census.counts, [&](const CauseCount& count) {
    return failed_in(holder, count).empty() || !reader.may_read(failed_in(holder, count));
  });
  for (CauseCount& count : census.counts) {
    if (failed_in(holder, count) != holder.name) continue;
    count.cause = "Other errors";
    count.example = count.id = "";
  }
}

}  // namespace tarry
