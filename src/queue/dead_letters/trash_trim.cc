#include "queue/dead_letters/trash_trim.h"

namespace tarry {

void trim_trash(QueueContext& trash, Lanes& lanes, WorkShare& work, DeadLetterStage& exit,
                uint64_t leaving) {
  TrashKeeper& keeper = *trash.trashes();
  const TrashBounds bounds = keeper.bounds_of(trash.id);
  TrashReport report;
  Head head;
  for (Lane* lane = lanes.find(0); lane != nullptr;) {
    report.bytes = FailureLog(*lane->log).held_bytes();
    if (lane->head(head) != Fetch::ok) break;
    const RecordView& record = head.fetched.record;
    const bool too_old = record.published_ms + bounds.age_ms <= trash.now_ms();
    if ((!too_old && report.bytes <= bounds.bytes) || !work.may_step()) {
      report.oldest_ms = record.published_ms;
      break;
    }
    work.count_step(record);
    exit.end(*lane, lane->take(head).run, EndCause::trimmed);
    ++(too_old ? report.too_old : report.pushed_out);
  }
  report.messages = lanes.ready() + leaving;
  keeper.report(trash.id, report);
}

}  // namespace tarry
