#pragma once

#include <functional>
#include <vector>

#include "queue/jobs/queue_job.h"
#include "queue/queue_parts.h"
#include "tarrymq/queue/waiting.h"

namespace tarry {

/// Returns the id under which operators know a waiting message.
inline WaitingId waiting_id_of(const DueEntry& entry) {
  return {entry.due_ms, entry.lane, entry.position.segment, entry.position.ordinal};
}

/// Returns the entry's MessageId, which has the queue where a WaitingId has the due time.
inline WaitingId message_id_of(const DueEntry& entry, QueueId queue) {
  return {queue.value, entry.lane, entry.position.segment, entry.position.ordinal};
}

void copy_wait(const DueEntry& entry, WaitingMessage& message);
/// Copies the route, the header and the first `payload_bytes` of the body.
void copy_content(const RecordView& record, uint64_t payload_bytes, WaitingMessage& message);
PeerError unreadable_waiting_error();

/// Lists one page of the waiting messages (retry-spec 37). The companion's histogram locates the
/// page, so page 10,000 costs as much as page 1.
class WaitingListing final : public QueueJob {
 public:
  WaitingListing(const QueueParts& parts, WaitingQuery query,
                 std::function<void(WaitingPage)> done);
  bool step() override;
  void queue_gone() override;
  bool scans() const override { return true; }
  bool holds_scan() const override { return state_ == State::scanning; }

 private:
  enum class State : uint8_t { start, tidy, barrier, count, place, scanning, pick, read };
  bool advance();
  void scan(DueKey from, uint64_t skip, uint64_t count);
  void scan_part(DueKey from, uint64_t skip, uint64_t count);
  void tidy();
  void pick();
  bool asks_by_message_id() const { return query_.id->due_ms == queue_.id.value; }
  bool read_some();
  void show(const DueFound& found, const Fetched& fetched, Lane& lane);
  void finish();

  const QueueParts parts_;
  const WaitingQuery query_;
  const std::function<void(WaitingPage)> done_;
  State state_ = State::start, after_scan_ = State::read;
  WaitingPage page_;
  std::vector<DueFound> found_;
  size_t next_ = 0;
  uint64_t wanted_ = 0;  // entries from the first of found_ to the end of the page
  uint64_t payload_bytes_ = 0, part_bytes_ = 0;
  bool whole_ = true;
};

}  // namespace tarry
