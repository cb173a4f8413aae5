#include "storage/journal/synced_ends.h"

namespace tarry {
namespace {

SegmentKey log_key_of(const SegmentKey& segment) { return {segment.queue_id, segment.lane, 0}; }

}  // namespace

void SyncedEnds::apply(const JournalRecord& record) {
  const SegmentKey& key = record.segment;
  if (record.marks_commit()) {
    if (record.seals) *this = {};  // A start has sealed all that the earlier marks were about.
  } else if (record.is_mark() && record.ack_log) {
    acks_[key] = record.offset;
  } else if (record.is_mark()) {
    Place& place = records_[log_key_of(key)];
    if (place.segment <= key.number) place = {key.number, record.offset};
  } else if (record.kind == JournalKind::applied) {
    // A write-back syncs files without a mark.
    acks_.erase(key);
    if (of(key, false)) records_.erase(log_key_of(key));
  }
}

std::optional<uint32_t> SyncedEnds::of(const SegmentKey& segment, bool ack_log) const {
  if (ack_log) {
    const auto found = acks_.find(segment);
    return found == acks_.end() ? std::nullopt : std::optional(found->second);
  }
  const auto found = records_.find(log_key_of(segment));
  if (found == records_.end() || segment.number < found->second.segment) return {};
  return segment.number == found->second.segment ? found->second.offset : 0;
}

}  // namespace tarry
