#pragma once

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "queue/dead_letters/outgoing_letter.h"
#include "queue/jobs/queue_job.h"
#include "queue/queue_parts.h"
#include "tarrymq/queue/message_record.h"

namespace tarry {

/// Moves all that a queue has or gets into its outbox, from which a shovel takes it to another
/// broker (job-spec 32 and 33). It runs for as long as the queue is moving out.
///
/// It works in rounds. A round reads the first entries of the companion, and then goes through the
/// logs in their order. Each message moves like one of a redrive, so it stays until the outbox has
/// stored it.
class HandOver final : public QueueJob {
 public:
  HandOver(const QueueParts& parts, Answers& answers)
      : QueueJob(parts.queue, parts.lanes), parts_(parts), answers_(answers) {}

  bool step() override;
  void queue_gone() override;
  void move_done(uint64_t token, DeadLetterResult result) override;
  bool scans() const override { return true; }
  bool holds_scan() const override { return state_ != State::resting; }

  /// Passes on a cancel that the queue has carried out, and confirms it when the outbox has it.
  void send_cancel(const CancelRequest& request, Answers::Verdict verdict);

 private:
  enum class State : uint8_t { resting, scanning, walking };
  struct Cancel {
    CancelRequest request;
    Answers::Verdict verdict;
  };
  /// Something on its way to the outbox. It has neither of the first three if it is only an id.
  struct Flight {
    std::optional<ReadyRun> ready{};
    std::optional<DueEntry> waiting{};
    std::optional<Cancel> cancel{};
    uint8_t lane = 0;
    uint64_t bytes = 0;
  };
  /// A message that has been read in this turn, and is still in its place.
  struct Candidate {
    Lane* lane = nullptr;
    Fetched fetched;
    std::optional<DueFound> found;
    MessageRecord record;
  };
  struct Stretch {
    uint8_t lane;
    uint32_t segment;
  };

  bool has_room() const;
  void rest(uint64_t ms);
  bool send_ids();
  bool send_remembered_ids(Lane& lane);
  void begin_round();
  void take_scan(std::vector<DueFound> found);
  bool walk();
  bool gather(std::vector<Candidate>& group);
  Fetch read(Lane& lane, const SegmentView& segment, Candidate& out);
  void send(const Candidate& candidate);
  void send(const MessageRecord& record, const RecordView& content, const Origin& origin,
            Flight flight);
  void put_back(const Flight& flight);

  const QueueParts parts_;
  Answers& answers_;
  TimeOfDayMeter meter_;
  TimeOfDay day_;
  State state_ = State::resting;
  uint64_t rest_until_ms_ = 0;
  LazyTimer timer_;
  uint32_t convoy_ = 0;  // It is 0 from a refusal until all answers are in.

  std::map<uint8_t, Position> ids_from_;  // by lane
  uint64_t failed_from_ = 0;

  std::vector<DueFound> found_;  // in the order of the logs
  bool found_all_ = false;
  std::vector<Stretch> stretches_;  // that the round has yet to walk, the next one last
  Position next_;                   // in that one

  std::map<uint64_t, Flight> flights_;  // by token
  uint64_t flying_bytes_ = 0;
};

}  // namespace tarry
