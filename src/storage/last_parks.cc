#include "tarrymq/storage/last_parks.h"

#include <algorithm>
#include <vector>

#include "storage/log/ack_replay.h"
#include "storage/log/log_state.h"

namespace tarry {
namespace {

constexpr uint32_t kStretchRecords = 1U << 15;

const Segment* segment_with_parks(const LogState& log, const Position& position) {
  const Segment* segment = log.writes_events() ? log.find(position.segment) : nullptr;
  const bool is_parked = segment && segment->waited.test(position.ordinal) &&
                         segment->counters.get(position.ordinal) == 0;
  return is_parked ? segment : nullptr;
}

}  // namespace

struct LastParks::Stretch {
  struct Record {
    Park park;
    bool is_final = false;  // No park event follows a dying event.
  };
  uint64_t incarnation = 0;  // of the segment
  uint32_t first = 0;
  std::vector<Record> records;
  bool is_being_read = true;

  Record* find(uint32_t ordinal) {
    return ordinal >= first && ordinal - first < records.size() ? &records[ordinal - first]
                                                                : nullptr;
  }
};

class LastParks::Reading final : public LogReading {
 public:
  Reading(const Segment& of, uint32_t ordinal, std::shared_ptr<Stretch> result)
      : LogReading(Kind::other, of.number),
        files_(of.files),
        end_(of.files->acks().durable_end()),
        ordinal_(ordinal),
        count_(of.count),
        result_(std::move(result)) {
    ack_replacements = of.ack_replacements;
  }

  std::string run() override {
    read_ = {files_->incarnation(), ordinal_ - ordinal_ % kStretchRecords, {}, false};
    read_.records.resize(std::min(kStretchRecords, count_ - read_.first));
    StreamReader ack_log = files_->acks().snapshot();
    AckScan scan;
    scan.on_event = [this](const AckEvent& event, uint64_t) { note(event); };
    (void)scan.run(ack_log, end_, files_->seed());  // The reader keeps any error.
    read_.find(ordinal_)->is_final = true;          // Its event may be damaged.
    return ack_log.failure();
  }

  void finish(LogContext& log, Segment* current) override {
    if (current != nullptr && !acks_replaced) *result_ = std::move(read_);
    result_->is_being_read = false;
    log.wake();
  }

 private:
  void note(const AckEvent& event) {
    if (event.kind == AckKind::park) {
      if (Stretch::Record* record = read_.find(event.first))
        *record = {
            {event.park.due_ms, event.park.rejected_ms, event.park.counter, event.park.delay_ms}};
    } else if (event.kind == AckKind::dying || event.kind == AckKind::dying_run) {
      const uint64_t end = std::min(uint64_t{event.first} + event.count,
                                    uint64_t{read_.first} + read_.records.size());
      for (uint32_t i = std::max(event.first, read_.first); i < end; ++i)
        read_.find(i)->is_final = true;
    }
  }

  const std::shared_ptr<SegmentFiles> files_;
  const uint64_t end_;
  const uint32_t ordinal_, count_;
  const std::shared_ptr<Stretch> result_;  // Only the shard uses it.
  Stretch read_;
};

bool LastParks::knows(const MessageLog& log, const Position& position) const {
  const Segment* segment = segment_with_parks(*log.state_, position);
  if (!segment) return true;
  const bool is_same = stretch_ && stretch_->incarnation == segment->files->incarnation();
  const Stretch::Record* record = is_same ? stretch_->find(position.ordinal) : nullptr;
  return record && record->is_final;
}

std::optional<LastParks::Park> LastParks::get(const MessageLog& log,
                                              const Position& position) const {
  if (!segment_with_parks(*log.state_, position) || !knows(log, position)) return std::nullopt;
  const Park& park = stretch_->find(position.ordinal)->park;
  return park.due_ms != 0 ? std::optional(park) : std::nullopt;
}

void LastParks::read(MessageLog& log, const Position& position) {
  const Segment* segment = segment_with_parks(*log.state_, position);
  if (!segment || (stretch_ && stretch_->is_being_read)) return;
  stretch_ = std::make_shared<Stretch>();
  log.state_->readings.start(std::make_shared<Reading>(*segment, position.ordinal, stretch_));
}

}  // namespace tarry
