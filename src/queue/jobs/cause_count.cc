#include "queue/jobs/cause_count.h"

#include <map>
#include <utility>

#include "queue/failures/attempt_history.h"
#include "queue/jobs/record_walk.h"

namespace tarry {
namespace {

class CauseCounting final : public QueueJob, public RecordWalk::Visitor {
 public:
  CauseCounting(const QueueParts& parts, std::function<void(CauseCensus)> done)
      : QueueJob(parts.queue, parts.lanes), parts_(parts), done_(std::move(done)) {}

  /// Counts take turns, because the end of one frees the labels that it has not seen.
  bool step() override {
    if (!has_turn_) has_turn_ = !std::exchange(table_.is_being_counted, true);
    CauseCensus census;
    if (has_turn_ && walk_.advance(parts_, *this)) {
      census.counts = table_.close_count(counts_);
    } else {
      if (walk_.has_moved()) note_progress();
      census.error = stalled_by_disk();
      if (!census.error) return false;
    }
    if (has_turn_) table_.is_being_counted = false;
    queue_.schedule();
    done_(std::move(census));
    return true;
  }
  void queue_gone() override { done_({{}, queue_.gone_error()}); }

 private:
  using Next = RecordWalk::Next;

  Next enter(const SegmentView& segment) override {
    if (!segment.may_hold_waiting() && !segment.may_hold_letters()) return Next::segment;
    // A policy can turn a queue into a wait queue and back.
    stamp_ = keeps_letters_ ? segment.stamp() : ~segment.stamp();
    in_segment_.clear();
    if (segment.tally().stamp != stamp_) return Next::record;
    for (const auto& [label, count] : segment.tally().counts) counts_[label] += count;
    return Next::segment;
  }

  Next visit(Lane& lane, const SegmentView& segment, const Position& position,
             Standing standing) override {
    const bool waits = standing == Standing::waiting;
    uint16_t label = segment.label(position.ordinal);
    if (!waits && (standing == Standing::dying || standing == Standing::planned ||
                   !segment.may_hold_letters() || !keeps_letters_)) {
      // The label would outlive its cause if the count passed over it.
      if (label != 0) segment.set_label(position.ordinal, 0);
      return Next::record;
    }
    const CauseCount* cause = table_.find(label);
    if (label == 0 || waits != (cause && cause->reason.empty())) {
      const bool is_blank =
          waits && !segment.has_error(position.ordinal) && !segment.has_attempts(position.ordinal);
      label = is_blank ? blank_label_ : 0;
      if (label == 0 && read(lane, segment, position, label) == Fetch::pending) return Next::wait;
      if (is_blank) blank_label_ = label;
      segment.set_label(position.ordinal, is_blank ? 0 : label);
    }
    if (label >= in_segment_.size()) in_segment_.resize(label + 1);
    ++in_segment_[label];
    return Next::record;
  }

  Fetch read(Lane& lane, const SegmentView& segment, const Position& position, uint16_t& label) {
    const bool waits = segment.standing(position.ordinal) == Standing::waiting;
    Fetch fetch = facts_.load(lane, segment, position, !waits);
    if (fetch == Fetch::ok && waits) fetch = read_attempts(lane, position, facts_.attempts);
    if (fetch != Fetch::ok) return fetch;
    parts_.work.count_steps(1, facts_.bytes());
    const bool failed = waits || facts_.has_died();
    label = failed ? table_.label_for(facts_, facts_.failed_ms()) : CauseTable::kNoLetter;
    return fetch;
  }

  void leave(const SegmentView& segment) override {
    SegmentTally& tally = segment.tally() = {stamp_, {}};
    for (size_t label = CauseTable::kNoLetter + 1; label < in_segment_.size(); ++label) {
      if (in_segment_[label] == 0) continue;
      tally.counts.emplace_back(label, in_segment_[label]);
      counts_[static_cast<uint16_t>(label)] += in_segment_[label];
    }
  }

  const QueueParts parts_;
  const std::function<void(CauseCensus)> done_;
  CauseTable& table_ = parts_.jobs.causes();
  const bool keeps_letters_ = keeps_dead_letters(queue_);
  RecordWalk walk_;
  MessageFacts facts_{queue_};
  std::map<uint16_t, uint64_t> counts_;  // by label
  std::vector<uint32_t> in_segment_;     // by label
  uint64_t stamp_ = 0;
  uint16_t blank_label_ = 0;  // of the waiting messages of which nothing is known
  bool has_turn_ = false;
};

}  // namespace

void start_cause_count(const QueueParts& parts, std::function<void(CauseCensus)> done) {
  parts.jobs.start(std::make_shared<CauseCounting>(parts, std::move(done)));
}

}  // namespace tarry
