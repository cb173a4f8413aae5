#include "queue/jobs/erasing.h"

#include <utility>

#include "queue/failures/attempt_history.h"
#include "queue/flow/flow.h"
#include "queue/index/message_cells.h"
#include "queue/jobs/message_match.h"
#include "queue/jobs/waiting_action.h"
#include "tarrymq/retry/cause.h"

namespace tarry {
namespace {

class Erasing final : public QueueJob, public RecordWalk::Visitor {
 public:
  Erasing(const QueueParts& parts, std::function<Withdrawals&()> withdrawals, EraseOrder order,
          std::function<void(EraseOutcome)> done)
      : QueueJob(parts.queue, parts.lanes),
        parts_(parts),
        withdrawals_(std::move(withdrawals)),
        filter_(std::move(*order.filter)),
        takes_all_(order.act == WaitingAct::erase),
        limit_(order.limit),
        done_(std::move(done)),
        matcher_(parts, filter_, order.act) {}

  bool step() override {
    if (!advance()) {
      if (stage_ == Stage::waiting_ones) return false;  // That job watches the disk itself.
      const auto error = stalled_by_disk();
      if (!error) return false;
      outcome_.error = error;
    }
    outcome_.large_bodies = matcher_.large_bodies();
    done_(std::move(outcome_));
    return true;
  }
  void queue_gone() override {
    outcome_.error = queue_.gone_error();
    done_(std::move(outcome_));
  }

 private:
  using Next = RecordWalk::Next;
  enum class Stage : uint8_t { walk, waiting_ones, end, barrier };

  bool advance() {
    if (stage_ == Stage::walk) {
      withdrawals_();  // From then on, the log knows which messages are dying.
      const bool has_ended = walk_.advance(parts_, *this);
      if (walk_.has_moved()) note_progress();
      if (!has_ended) return false;
      stage_ = Stage::end;
      if (needs_entries_) erase_by_entries();
    }
    if (stage_ == Stage::end) {
      stage_ = Stage::barrier;
      durable_ = outcome_.erased.sum() == 0;
      if (!durable_) wait_for_barrier();
    }
    return durable_;
  }

  bool may_hold_letters(const SegmentView& segment) const {
    return segment.may_hold_letters() && keeps_dead_letters(queue_);
  }

  Next enter(const SegmentView& segment) override {
    return takes_all_ || allows_living_ || may_hold_letters(segment) ? Next::record : Next::segment;
  }

  /// Judges a message as a search does.
  Fetch match(Lane& lane, const SegmentView& segment, const Position& position, Standing standing) {
    if (standing == Standing::waiting || standing == Standing::planned) {
      const auto state =
          standing == Standing::waiting ? MessageState::waiting : MessageState::planned;
      return matcher_.match(lane, segment, position, state, true);
    }
    const MessageState letter = letter_state(queue_);
    if (standing != Standing::dying && may_hold_letters(segment) && filter_.allows(letter)) {
      const Fetch fetch = matcher_.match(lane, segment, position, letter, true);
      if (fetch != Fetch::none) return fetch;
    }
    if (!allows_living_ || (standing != Standing::out && !filter_.allows(MessageState::ready)))
      return Fetch::none;
    return matcher_.match(lane, segment, position, MessageState::ready, true);
  }

  Next visit(Lane& lane, const SegmentView& segment, const Position& position,
             Standing standing) override {
    if (outcome_.erased.sum() >= limit_) return Next::lane;
    if (lane.is_erased(position)) return Next::record;
    Fetch fetch = match(lane, segment, position, standing);
    MessageFacts& facts = matcher_.facts();
    if (fetch == Fetch::ok && takes_all_) fetch = read_attempts(lane, position, facts.attempts);
    if (fetch != Fetch::ok) return fetch == Fetch::pending ? Next::wait : Next::record;
    if (takes_all_) {
      outcome_.errors.add(facts.error);
      for (const Attempt& attempt : attempts_of(facts.properties.headers, facts.attempts))
        outcome_.errors.add(attempt.error);
    }
    take(lane, standing);
    return Next::record;
  }

  void take(Lane& lane, Standing standing) {
    const MessageFacts& facts = matcher_.facts();
    const Position position = facts.fetched.position;
    const bool is_out = standing == Standing::out;
    if (is_in_companion(facts.state) && has_entry_conditions(filter_)) {
      needs_entries_ = true;
    } else if (parts_.dead_letters.erase_held(lane, position)) {
      ++outcome_.erased.ready;
    } else if (standing == Standing::dying || (is_out && !may_have_consumers())) {
      ++outcome_.moving;
    } else if (is_out && !takes_all_) {
      ++outcome_.unacked;
    } else {
      ++outcome_.erased.of(is_out ? MessageState::unacked : facts.state);
      if (facts.state == MessageState::dead)
        count_target(outcome_.origins, std::string(facts.queue));
      const auto body_bytes = static_cast<uint32_t>(facts.fetched.record.body.size());
      if (!lane.is_withdrawn(position))
        withdrawals_().withdraw(message_id(lane.number, position), body_bytes, false);
      lane.mark_erased(position);
    }
  }

  bool may_have_consumers() const {
    return !queue_.serves_delayed_exchange() && !queue_.is_trash();
  }

  /// Only the companion knows the due time and the counter of a waiting message.
  void erase_by_entries() {
    stage_ = Stage::waiting_ones;
    const auto erased = [this, alive = weak_from_this()](const WaitingOutcome& outcome) {
      if (alive.expired()) return;
      outcome_.erased.waiting += outcome.affected;
      outcome_.error = outcome.error;
      if (!outcome.reason.empty()) outcome_.error = PeerError::soft(506, outcome.reason);
      stage_ = Stage::end;
      again();
    };
    const WaitingOrder order{.act = WaitingAct::drop,
                             .filter = filter_,
                             .purges = true,
                             .limit = limit_ - outcome_.erased.sum()};
    parts_.jobs.start(std::make_shared<WaitingAction>(parts_, order, erased));
  }

  const QueueParts parts_;
  const std::function<Withdrawals&()> withdrawals_;
  const MessageFilter filter_;
  const bool takes_all_;
  const uint64_t limit_;
  const std::function<void(EraseOutcome)> done_;
  const bool allows_living_ = !queue_.is_trash() && filter_.allows(MessageState::unacked);
  MessageMatcher matcher_;
  RecordWalk walk_;
  Stage stage_ = Stage::walk;
  EraseOutcome outcome_;
  bool needs_entries_ = false;
};

void forget_errors(const QueueParts& parts, const ErasedErrors& errors) {
  parts.jobs.forget_examples(errors);
  Flow* flow = parts.queue.flow;
  if (!flow) return;
  const std::string last = flow->look().breaker.last_error;
  if (errors.has_part_of(last) || errors.has_cause(cause_id(cause_of_line(error_line(last)))))
    flow->forget_last_error();
}

}  // namespace

void start_erasing(const QueueParts& parts, std::function<Withdrawals&()> withdrawals,
                   EraseOrder order, std::function<void(EraseOutcome)> done) {
  parts.queue.refresh_time();
  parts.queue.schedule();
  if (order.forget) forget_errors(parts, *order.forget);
  if (!order.filter) return done({});
  parts.jobs.start(
      std::make_shared<Erasing>(parts, std::move(withdrawals), std::move(order), std::move(done)));
}

}  // namespace tarry
