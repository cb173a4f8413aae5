#include "queue/dead_letters/trash_trim.h"

#include "queue/dead_letters/removed_letter.h"
#include "tarrymq/amqp/properties.h"

namespace tarry {
namespace {

TrashReport trim_lane(QueueContext& trash, Lane* lane, WorkShare& work, DeadLetterStage& exit) {
  TrashReport report;
  if (lane == nullptr) return report;
  const TrashBounds bounds = trash.trashes()->bounds_of(trash.id, lane->number);
  const bool has_removals = trash_kind(trash.id, lane->number) == TrashKind::discarded;
  for (Head head;;) {
    report.bytes = FailureLog(*lane->log).held_bytes();
    if (lane->head(head) != Fetch::ok) break;
    const RecordView& record = head.fetched.record;
    const bool too_old = record.published_ms + bounds.age_ms <= trash.now_ms();
    if ((!too_old && report.bytes <= bounds.bytes) || !work.may_step()) {
      report.oldest_ms = record.published_ms;
      break;
    }
    work.count_step(record);
    if (has_removals && !too_old) {
      const auto view = PropertiesView::parse(record.header);
      if (view && !removal_reason(view->headers).empty()) ++report.removed_out;
    }
    exit.end(*lane, lane->take(head).run, EndCause::trimmed);
    ++(too_old ? report.too_old : report.pushed_out);
  }
  report.messages = lane->ready();
  return report;
}

}  // namespace

void trim_trash(QueueContext& trash, Lanes& lanes, WorkShare& work, DeadLetterStage& exit,
                uint64_t leaving) {
  TrashKeeper& keeper = *trash.trashes();
  if (Lane* duplicates = lanes.find(kDuplicatesLane)) {
    TrashReport report = trim_lane(trash, duplicates, work, exit);
    report.messages += duplicates->borrowed;
    leaving -= std::min<uint64_t>(leaving, duplicates->borrowed);
    keeper.report(trash.id, kDuplicatesLane, report);
  }
  TrashReport report = trim_lane(trash, lanes.find(0), work, exit);
  report.messages += leaving;
  keeper.report(trash.id, 0, report);
}

}  // namespace tarry
