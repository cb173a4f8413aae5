#include "broker/failures/failure_action.h"

#include <algorithm>

#include "broker/auth/access.h"
#include "broker/failures/deleted_queues.h"
#include "broker/failures/queue_choice.h"
#include "broker/management/dead_letter_queues.h"
#include "broker/moves/redrives.h"
#include "broker/moves/wipe.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/redrive_words.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

/// Returns why an action leaves all messages in a state, or nothing if it takes them.
std::optional<Stays> why_state_stays(WaitingAct act, MessageState state) {
  using enum MessageState;
  if (act == WaitingAct::erase || is_in_companion(state)) return std::nullopt;
  if (act == WaitingAct::drop && state == unacked) return Stays::with_consumer;
  if (act == WaitingAct::redeliver && (state == ready || state == unacked)) return Stays::needless;
  if (act == WaitingAct::drop || act == WaitingAct::redeliver) return std::nullopt;
  return act == WaitingAct::dead_letter && state == dead ? Stays::needless : Stays::wrong_state;
}

/// `unnamed` counts the messages that the action would take although the filter lacks their state.
PeerError ambiguous_states(const MessageFilter& filter,
                           const std::map<MessageState, uint64_t>& unnamed) {
  std::string counts, options = filter.any_state ? "" : " --state dropped";
  for (const auto& [state, count] : unnamed) {
    add_listed(counts, std::to_string(count) + " " + message_state_name(state));
    options += std::string(" --state ") + message_state_name(state);
  }
  const std::string text = std::string("nothing was changed: the state ") +
                           (filter.any_state ? "any" : "dropped") + " would take more than " +
                           (filter.any_state ? "waiting and dead" : "dropped") + " messages (" +
                           counts + "). ";
  if (!filter.any_state)
    return bad_request(text + "Use" + options + " for both, or --state dropped_only");
  return bad_request(text + "If you mean those too, use --state waiting --state dead" + options +
                     ". To empty a queue, use purge_queue, and for a person's data erase_messages");
}

/// Counts the matches in each queue, and then takes them in one queue after the other.
class FailureAction : public std::enable_shared_from_this<FailureAction> {
 public:
  FailureAction(Core& core, RetryOperations& retries, Login login, FailureOrder order,
                Answer<FailureOutcome> answer)
      : core_(core),
        retries_(retries),
        login_(std::move(login)),
        order_(std::move(order)),
        answer_(std::move(answer)) {}

  void count(ChosenQueues chosen) {
    readers_ = std::move(chosen.readers);
    streams_ = std::move(chosen.streams);
    outcome_.unsearched = chosen.unsearched;
    outcome_.problems = std::move(chosen.problems);
    const auto round = std::make_shared<QueueRound<Found>>();
    round->queues = std::move(chosen.queues);
    round->ask = [this](const SharedQueue& queue, auto done) {
      if (outcome_.at_ms == 0) set_limit_in_time();
      search(queue, std::move(done));
    };
    round->take = [this](const SharedQueue& queue, Found found) {
      if (found.sooner) leave_later_ones(found.all.counts, *found.sooner);
      plan(queue, found.all);
    };
    round->done = [self = shared_from_this()] {
      if (self->outcome_.at_ms == 0) self->set_limit_in_time();
      self->outcome_.has_grown = self->outcome_.matched.sum() > self->order_.limit;
      if (self->outcome_.has_grown) return self->answer_(std::move(self->outcome_));
      if (self->unnamed_.empty()) return self->look_into_streams();
      self->answer_(ambiguous_states(self->order_.filter, self->unnamed_));
    };
    round->start(core_);
  }

  void act_in_one_queue(const std::string& vhost, const std::string& queue) {
    WaitingOrder order{order_.act};
    // Without a filter, a drop also works while the disk is full.
    if (!order_.filter.terms().empty()) order.filter = order_.filter;
    retries_.act_on_waiting(
        login_, vhost, queue, std::move(order),
        [self = shared_from_this()](const Result<WaitingOutcome, PeerError>& result) {
          if (!result && self->erases())
            return after_wipe_is_noted(
                self->core_, self->answer_)(Result<FailureOutcome, PeerError>(result.error()));
          if (!result) return self->answer_(result.error());
          FailureOutcome& outcome = self->outcome_;
          outcome.affected = result->affected;
          outcome.failed = result->failed;
          if (!result->reason.empty()) outcome.problems = {result->reason};
          outcome.leave(Stays::halted, MessageState::waiting, result->spared.halted);
          outcome.unsearched.large_bodies = result->spared.large_bodies;
          self->finish();
        });
  }

 private:
  struct Step {
    SharedQueue queue;
    bool waiting;  // It takes the waiting and planned messages, or else the others.
    uint64_t count;
    RedriveTargets origins{};
    uint64_t with_consumers = 0;  // These are counted as left.
    bool has_owner = false;
  };

  struct Found {
    SearchResult all;
    std::optional<MatchCounts> sooner{};  // These are due before a postponement would end.
  };

  /// Returns how many more messages the order's limit allows.
  uint64_t room() const { return order_.limit - outcome_.affected - outcome_.started; }
  bool erases() const { return order_.act == WaitingAct::drop || order_.act == WaitingAct::erase; }
  MessageFilter filter_for(const QueueHandle& queue) const {
    return filter_in(queue, order_.filter, order_.or_held, readers_);
  }
  /// A postponement changes nothing for a message that is due later anyway.
  MessageFilter filter_for_waiting(const QueueHandle& queue) const {
    MessageFilter filter = filter_for(queue);
    if (order_.act == WaitingAct::postpone)
      filter.due_before_ms = std::min(postponed_to_ms_, filter.due_before_ms.value_or(UINT64_MAX));
    return filter;
  }
  /// Returns the filter for the messages that do not wait. It has only states that were named.
  MessageFilter filter_for_rest(const QueueHandle& queue) const {
    MessageFilter filter = filter_for(queue);
    std::vector<MessageState> states;
    if (queue.identity.type == QueueType::trash) {
      states = {state_in(queue)};
    } else {
      if (filter.allows(MessageState::dead)) states = {MessageState::dead};
      if (erases() && filter.names(MessageState::ready)) states.push_back(MessageState::ready);
    }
    filter.states = std::move(states);
    filter.any_state = false;
    return filter;
  }

  /// A message that fails again during the action must not be taken a second time.
  void set_limit_in_time() {
    std::optional<uint64_t>& before_ms = order_.filter.failed_before_ms;
    const uint64_t now_ms = order_.as_of_ms.value_or(core_.clock.wall_now().ceil_ms() + 1);
    before_ms = std::min(now_ms, before_ms.value_or(UINT64_MAX));
    postponed_to_ms_ = now_ms + order_.delay_ms;
    outcome_.at_ms = *before_ms;
  }

  // -- Counting

  void search(const SharedQueue& queue, const std::function<void(Found)>& done) const {
    const SearchQuery all{
        .filter = filter_for(*queue), .counts_last_attempts = true, .act = order_.act};
    std::optional<SearchQuery> sooner;
    if (order_.act == WaitingAct::postpone) sooner.emplace(all).filter = filter_for_waiting(*queue);
    queue->search(all, [this, queue, sooner, done](const SearchResult& found) {
      if (!sooner || found.error) return done({found});
      core_.shards[0]->post([=] {
        queue->search(*sooner, [found, done](const SearchResult& part) {
          done(part.error ? Found{part} : Found{found, part.counts});
        });
      });
    });
  }

  void leave_later_ones(MatchCounts& all, MatchCounts sooner) {
    for (const MessageState state : {MessageState::waiting, MessageState::planned}) {
      const uint64_t count = std::exchange(all.of(state), sooner.of(state));
      outcome_.leave(Stays::needless, state, count - std::min(count, sooner.of(state)));
    }
    all.last_attempt = sooner.last_attempt;
  }

  /// Moves the matches that the action does not take from `found` to the outcome.
  void set_aside(const QueueIdentity& queue, SearchResult& found) {
    using enum MessageState;
    MatchCounts& counts = found.counts;
    if (order_.act == WaitingAct::erase) {
      counts.unacked += found.spared.letters_out;
    } else {
      outcome_.leave(why_state_stays(order_.act, dead).value_or(Stays::with_consumer), dead,
                     found.spared.letters_out);
    }
    for (const MessageState state : {dead, ready, unacked, dropped, discarded}) {
      if (const auto why = why_state_stays(order_.act, state))
        outcome_.leave(*why, state, std::exchange(counts.of(state), 0));
    }
    if (counts.dead == 0) found.origins.clear();
    if (queue.type == QueueType::holding && !erases() && order_.filter.ids.empty())
      outcome_.leave(Stays::delayed, waiting, std::exchange(counts.waiting, 0));
    outcome_.leave(Stays::halted, waiting, found.spared.halted);
    outcome_.leave(Stays::duplicate, discarded, found.spared.duplicates);
    outcome_.unsearched.large_bodies += found.spared.large_bodies;
    outcome_.faults_left.unnamed += found.left.unnamed;
    outcome_.faults_left.without_origin += found.left.without_origin;
    outcome_.faults_left.doubtful += found.left.doubtful;
  }

  /// A filter selects the messages of a delayed exchange together with the ready ones.
  void note_unnamed(const QueueIdentity& queue, MatchCounts counts) {
    using enum MessageState;
    if (queue.type == QueueType::holding) counts.ready += counts.waiting;
    for (const MessageState state : {ready, planned, dropped, discarded}) {
      if (counts.of(state) > 0 && !order_.filter.names(state)) unnamed_[state] += counts.of(state);
    }
  }

  void plan(const SharedQueue& queue, SearchResult& found) {
    if (has_failed(found.error)) add_problem(outcome_.problems, found.error->text);
    if (found.error) return;
    const QueueIdentity& identity = queue->identity;
    const MatchCounts& counts = found.counts;
    if (identity.name == order_.filter.queue && identity.type != QueueType::trash) {
      named_ = queue;
      own_of_named_ =
          counts.dead + found.spared.letters_out + found.left.without_origin + found.left.doubtful;
    }
    const uint64_t with_consumers = counts.unacked + found.spared.letters_out;
    set_aside(identity, found);
    if (order_.act != WaitingAct::erase) note_unnamed(identity, counts);
    outcome_.matched += counts;
    const uint64_t waiting = counts.waiting + counts.planned, rest = counts.sum() - waiting;
    if (waiting > 0) steps_.push_back({queue, true, waiting});
    // A waiting message may be ready by the time of its step.
    if (rest > 0 || (waiting > 0 && erases() && order_.filter.names(MessageState::ready)))
      steps_.push_back({queue, false, rest, found.origins, with_consumers});
    if (const uint64_t own = counts.sum() - counts.dead) outcome_.failed_in[identity.name] += own;
    for (const auto& [origin, count] : found.origins) outcome_.failed_in[origin] += count;
    if (order_.dry_run) foresee_problems(identity, found);
  }

  void foresee_problems(const QueueIdentity& queue, const SearchResult& found) {
    const std::shared_lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(queue.vhost);
    const auto entry = vhost ? vhost->find_queue(queue.name) : nullptr;
    if (!entry) return;
    if (order_.act == WaitingAct::dead_letter && found.counts.sum() > 0 &&
        !core_.registry.effective(entry->identity(), *entry).dead_letter_exchange) {
      add_problem(outcome_.problems, queue_named(queue.name, vhost->name) +
                                         " has no dead-letter exchange, so its messages stay");
      outcome_.blocked += found.counts.sum();
    }
    if (order_.act != WaitingAct::redeliver) return;
    if (found.counts.dead > 0 && !is_dead_letter_queue(*vhost, queue.name)) {
      if (auto right = check_right(*vhost, &login_, Right::write, "exchange", ""); !right)
        add_problem(outcome_.problems, "dead letters cannot be redriven: " + right.error().text);
    }
    for (const auto& [origin, count] : found.origins) {
      if (vhost->find_queue(origin)) continue;
      outcome_.blocked += count;
      add_problem(outcome_.problems, queue_named(origin, vhost->name) +
                                         " does not exist, so its dead letters will stay in '" +
                                         queue.name + "'");
    }
  }

  void look_into_streams() {
    if (erases() && !streams_.empty()) {
      return search_streams(core_, std::move(streams_), order_.filter, outcome_,
                            [self = shared_from_this()] { self->count_left_held(); });
    }
    for (const SharedQueue& stream : streams_) add_name(outcome_.unsearched.streams, *stream);
    count_left_held();
  }

  /// Whoever names a dead-letter queue as `queue` has to learn why its letters stay.
  void count_left_held() {
    if (!named_ || order_.or_held || !order_.filter.allows(MessageState::dead) ||
        why_state_stays(order_.act, MessageState::dead))
      return next_step();
    SearchQuery query{.filter = filter_in(*named_, order_.filter, true, readers_)};
    query.filter.states = {MessageState::dead};
    query.filter.any_state = false;
    named_->search(query, [self = shared_from_this()](const SearchResult& found) {
      const uint64_t held = found.error ? 0 : found.counts.dead;
      self->core_.shards[0]->post([self, held] {
        self->outcome_.left_held = held - std::min(held, self->own_of_named_);
        self->next_step();
      });
    });
  }

  // -- Acting

  /// Each queue gets its share of the rate, so that all of them end together.
  std::optional<double> rate_of(const Step& step) const {
    if (!order_.rate) return std::nullopt;
    return *order_.rate * static_cast<double>(step.count) /
           static_cast<double>(outcome_.matched.sum());
  }

  void restore_owner() {
    restore_deleted_queue(
        core_, login_, steps_[next_].queue->identity, order_.filter.reason == "deleted",
        [self = shared_from_this()](const Result<std::string, PeerError>& missing) {
          if (!missing) {
            ++self->next_;
            return self->end_step({.error = missing.error()});
          }
          if (!missing->empty()) add_problem(self->outcome_.problems, *missing);
          self->core_.shards[0]->post([self] { self->next_step(); });
        });
  }

  void next_step() {
    if (order_.dry_run || next_ == steps_.size() || room() == 0) return finish();
    if (steps_[next_].queue->identity.type == QueueType::trash &&
        order_.act == WaitingAct::redeliver && !std::exchange(steps_[next_].has_owner, true))
      return restore_owner();
    const Step& step = steps_[next_++];
    if (!step.waiting) return erases() ? erase_rest(step) : redrive_rest(step);
    WaitingOrder order{order_.act, filter_for_waiting(*step.queue), rate_of(step),
                       order_.reset_budget.value_or(false), order_.delay_ms};
    order.limit = room();
    retries_.act_on_waiting(
        login_, step.queue->identity.vhost, step.queue->identity.name, order,
        [self = shared_from_this()](const Result<WaitingOutcome, PeerError>& result) {
          self->end_step(result ? *result : WaitingOutcome{.error = result.error()});
        });
  }

  /// To erase messages, the right to read them is enough, as for a purge.
  void erase_rest(const Step& step) {
    const auto erased = [self = shared_from_this(),
                         known = step.with_consumers](const EraseOutcome& result) {
      self->outcome_.leave(Stays::with_consumer, MessageState::unacked,
                           result.unacked - std::min(result.unacked, known));
      self->outcome_.leave(Stays::moving, MessageState::moving, result.moving);
      self->end_step({.affected = result.erased.sum(), .error = result.error});
    };
    step.queue->erase({.filter = filter_for_rest(*step.queue), .limit = room()}, erased);
  }

  void redrive_rest(const Step& step) {
    const QueueIdentity& identity = step.queue->identity;
    RedriveRequest request{
        "", {}, rate_of(step), filter_for_rest(*step.queue), order_.reset_budget.value_or(true)};
    if (order_.limit != UINT64_MAX) request.limit = std::min(step.count, room());
    request.patience_ms = patience_ms();
    const auto started = [self =
                              shared_from_this()](const Result<RedriveStarted, PeerError>& result) {
      result ? self->take_redrive(*result) : self->end_step({.error = result.error()});
    };
    // To give a queue its own messages back, the right to read them is enough, as for a requeue.
    if (identity.type == QueueType::trash)
      return core_.redrives->start(login_, step.queue, request,
                                   once_in_force<RedriveStarted>(core_, started));
    retries_.start_redrive(login_, identity.vhost, identity.name, request, started);
  }

  /// A redrive at a rate is meant to take its time.
  uint32_t patience_ms() {
    const SteadyTime now = core_.clock.steady_now();
    if (!patient_until_) patient_until_ = now.plus_ms(order_.rate ? 0 : kRedrivePatienceMs);
    return static_cast<uint32_t>(std::max<int64_t>(patient_until_->ns - now.ns, 0) / 1'000'000);
  }

  void take_redrive(const RedriveStarted& redrive) {
    Step& step = steps_[next_ - 1];
    outcome_.redrives.push_back(redrive.id);
    const auto info = redrive.has_ended ? core_.redrives->find(redrive.id) : std::nullopt;
    if (!info) {
      const uint64_t count = std::min(step.count, room());
      outcome_.started += count;
      count_in_queues(step, count);
      return end_step({});
    }
    // Nothing tells whose the messages were that have moved, if others have stayed.
    if (info->moved != step.count) step.origins.clear();
    WaitingOutcome result{.affected = info->moved};
    if (info->state == "completed") {
      outcome_.remarks += redrive_remarks(*info);
    } else {
      result.error = PeerError::precondition_failed(redrive_end(*info) + redrive_remarks(*info));
    }
    end_step(result);
  }

  void count_in_queues(const Step& step, uint64_t count) {
    if (count == 0) return;
    outcome_.queues[step.queue->identity.name] += count;
    for (const auto& [origin, letters] : step.origins) outcome_.queues[origin] += letters;
  }

  void end_step(const WaitingOutcome& result) {
    const Step& step = steps_[next_ - 1];
    const QueueIdentity& identity = step.queue->identity;
    outcome_.affected += result.affected;
    outcome_.failed +=
        result.error ? step.count - std::min(step.count, result.affected) : result.failed;
    count_in_queues(step, result.affected);
    if (result.error) add_problem(outcome_.problems, result.error->text);
    if (!result.reason.empty())
      add_problem(outcome_.problems,
                  queue_named(identity.name, identity.vhost) + ": " + result.reason);
    core_.shards[0]->post([self = shared_from_this()] { self->next_step(); });
  }

  /// A step that has failed may have erased some of its messages.
  void finish() {
    if (!erases() || outcome_.affected + outcome_.failed == 0) return answer_(std::move(outcome_));
    wipe_erased(core_, [self = shared_from_this()] { self->answer_(std::move(self->outcome_)); });
  }

  Core& core_;
  RetryOperations& retries_;
  const Login login_;
  FailureOrder order_;
  const Answer<FailureOutcome> answer_;
  LetterReaders readers_;
  std::vector<SharedQueue> streams_;
  FailureOutcome outcome_;
  std::map<MessageState, uint64_t> unnamed_;
  uint64_t postponed_to_ms_ = 0;
  std::optional<SteadyTime> patient_until_;  // for all redrives together
  std::vector<Step> steps_;
  size_t next_ = 0;
  SharedQueue named_;          // the filter's `queue`, if it was searched
  uint64_t own_of_named_ = 0;  // its dead letters that have it as their origin
};

/// Dead letters may be in any queue, but a queue's trash has only its own messages.
bool asks_only_for_trash(const MessageFilter& filter) {
  return !filter.any_state && !filter.states.empty() &&
         std::ranges::all_of(filter.states, [](MessageState state) {
           return state == MessageState::dropped || state == MessageState::discarded;
         });
}

}  // namespace

void start_action(Core& core, RetryOperations& retries, const Login& login,
                  const std::string& vhost, FailureOrder order, Answer<FailureOutcome> answer) {
  const auto action = std::make_shared<FailureAction>(core, retries, login, order, answer);
  if (order.waiting_in) return action->act_in_one_queue(vhost, *order.waiting_in);
  const MessageFilter& filter = order.filter;
  const bool only_waiting =
      order.act == WaitingAct::postpone || order.act == WaitingAct::dead_letter;
  if (only_waiting && !filter.allows(MessageState::waiting) &&
      !filter.allows(MessageState::planned)) {
    return answer(
        bad_request("the filter selects no message that this action takes; it takes "
                    "waiting messages only, and planned ones if you name them"));
  }
  choose_queues(core, login, vhost, filter, [=](ChosenQueues chosen) {
    const auto& named = filter.queue ? filter.queue : filter.stored_in;
    if (named && chosen.queues.empty() && chosen.unsearched.unreadable > 0 &&
        asks_only_for_trash(filter)) {
      return answer(PeerError::access_refused("user '" + login.user + "' may not read queue '" +
                                              *named + "' or its trash"));
    }
    action->count(std::move(chosen));
  });
}

}  // namespace tarry
