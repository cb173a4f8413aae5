#include "queue/retries/delayed_exchange.h"

#include <algorithm>

#include "tarrymq/amqp/delay.h"

namespace tarry {

void park_delayed_messages(QueueContext& queue, Lanes& lanes, WaitingMessages& waiting) {
  // The log keeps the records that it has lent until the end of the turn.
  constexpr size_t kCountPerTurn = 4096;
  constexpr uint64_t kBytesPerTurn = uint64_t{4} << 20;
  Lane* lane = lanes.find(0);
  if (!lane) return;
  uint64_t bytes = 0;
  for (size_t n = 0; lane->log->fresh_count() > 0; ++n) {
    if (n == kCountPerTurn || bytes > kBytesPerTurn) return queue.schedule();
    Fetched fetched;
    if (lane->log->peek(fetched) != Fetch::ok) return;  // The log asks for a turn after the read.
    lane->log->take();
    const RecordView& record = fetched.record;
    bytes += record.header.size() + record.body.size();
    const auto properties = PropertiesView::parse(record.header);
    const uint64_t delay_ms = properties ? delay_of(*properties).ms : 0;
    DueEntry entry{
        .position = fetched.position,
        .delay_ms = static_cast<uint32_t>(std::min<uint64_t>(delay_ms, UINT32_MAX)),
        .body_bytes = static_cast<uint32_t>(std::min<size_t>(record.body.size(), UINT32_MAX)),
        .lane = lane->number};
    set_wait(entry, delayed_until(record.published_ms, delay_ms));
    lane->log->park(entry.position, {entry.due_ms, record.published_ms, 0, entry.delay_ms, {}});
    waiting.park_at_once(entry);
  }
}

}  // namespace tarry
