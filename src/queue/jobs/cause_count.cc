#include "queue/jobs/cause_count.h"

#include <algorithm>
#include <map>
#include <tuple>
#include <utility>

#include "queue/failures/attempt_history.h"
#include "queue/flow/flow.h"
#include "queue/jobs/record_walk.h"
#include "tarrymq/retry/cause.h"

namespace tarry {
namespace {

/// Marks the cause that best explains the open breakers. It comes from the messages, which know
/// more than a breaker does after a restart or a plain rejection.
void mark_breakers_cause(const QueueContext& queue, std::vector<CauseCount>& counts) {
  constexpr uint64_t kStreakMs = 1000;  // The failures that open a breaker come just before that.
  const uint64_t since_ms = queue.flow ? queue.flow->breakers_since_ms() : 0;
  if (since_ms == 0) return;
  const auto is_retry = [](const CauseCount& one) { return one.reason.empty() && !one.snoozed; };
  if (std::ranges::none_of(counts, is_retry)) {  // They have expired or were removed.
    std::string cause = cause_of_line(error_line(queue.flow->look().breaker.last_error));
    if (cause.empty()) cause = kNoErrorText;
    counts.push_back({queue.identity.name, "", cause, "", cause_id(cause)});
  }
  const auto rank = [&](const CauseCount& one) {
    return std::tuple(is_retry(one), one.last_ms + kStreakMs >= since_ms, !one.example.empty(),
                      one.cause != kNoErrorText, one.count, one.last_ms);
  };
  std::ranges::max_element(counts, {}, rank)->breaker_since_ms = since_ms;
}

class CauseCounting final : public QueueJob, public RecordWalk::Visitor {
 public:
  CauseCounting(const QueueParts& parts, std::function<void(CauseCensus)> done)
      : QueueJob(parts.queue, parts.lanes), parts_(parts), done_(std::move(done)) {}

  /// Counts take turns, because the end of one frees the labels that it has not seen.
  bool step() override {
    if (!has_turn_) has_turn_ = !std::exchange(table_.is_being_counted, true);
    CauseCensus census;
    if (has_turn_ && walk_.advance(parts_, *this)) {
      census = table_.close_count(counts_);
      mark_breakers_cause(queue_, census.counts);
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
    if (counts_due_) stamp_ ^= uint64_t{1} << 31;  // No segment has that many records.
    in_segment_.clear();
    if (segment.tally().stamp != stamp_) return Next::record;
    for (const auto& [key, count] : segment.tally().counts) counts_[key] += count;
    return Next::segment;
  }

  Next visit(Lane& lane, const SegmentView& segment, const Position& position,
             Standing standing) override {
    const auto is_known = [&] {
      return segment.has_attempts(position.ordinal) || segment.has_error(position.ordinal);
    };
    const bool due =
        counts_due_ && (standing == Standing::ready || standing == Standing::out) && is_known();
    const bool waits = due || standing == Standing::waiting;
    uint16_t label = segment.label(position.ordinal);
    if (!waits && (standing == Standing::dying || standing == Standing::planned ||
                   !segment.may_hold_letters() || !keeps_letters_)) {
      // The label would outlive its cause if the count passed over it.
      if (label != 0) segment.set_label(position.ordinal, 0);
      return Next::record;
    }
    const CauseCount* cause = table_.find(label);
    if (label == 0 || waits != (cause && cause->reason.empty())) {
      const bool is_blank = waits && !is_known();
      label = is_blank ? blank_label_ : 0;
      if (label == 0 && read(lane, segment, position, waits, label) == Fetch::pending)
        return Next::wait;
      if (is_blank) blank_label_ = label;
      segment.set_label(position.ordinal, is_blank ? 0 : label);
    }
    if (label <= CauseTable::kNoLetter) return Next::record;
    const uint16_t key = CauseTable::count_key(label, due);
    if (key >= in_segment_.size()) in_segment_.resize(key + 1);
    ++in_segment_[key];
    return Next::record;
  }

  Fetch read(Lane& lane, const SegmentView& segment, const Position& position, bool waits,
             uint16_t& label) {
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
    for (size_t key = 0; key < in_segment_.size(); ++key) {
      if (in_segment_[key] == 0) continue;
      tally.counts.emplace_back(key, in_segment_[key]);
      counts_[static_cast<uint16_t>(key)] += in_segment_[key];
    }
  }

  const QueueParts parts_;
  const std::function<void(CauseCensus)> done_;
  CauseTable& table_ = parts_.jobs.causes();
  const bool keeps_letters_ = keeps_dead_letters(queue_);
  const bool counts_due_ = queue_.flow && queue_.flow->breakers_since_ms() != 0;
  RecordWalk walk_;
  MessageFacts facts_{queue_};
  std::map<uint16_t, uint64_t> counts_;  // by count_key()
  std::vector<uint32_t> in_segment_;     // likewise
  uint64_t stamp_ = 0;
  uint16_t blank_label_ = 0;  // of the waiting messages of which nothing is known
  bool has_turn_ = false;
};

}  // namespace

void start_cause_count(const QueueParts& parts, std::function<void(CauseCensus)> done) {
  parts.jobs.start(std::make_shared<CauseCounting>(parts, std::move(done)));
}

}  // namespace tarry
