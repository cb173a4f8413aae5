#include <algorithm>
#include <set>
#include <tuple>

#include "broker/auth/access.h"
#include "broker/failures/cause_rows.h"
#include "broker/failures/deleted_queues.h"
#include "broker/management/dead_letter_queues.h"
#include "broker/management/managers.h"
#include "broker/moves/redrives.h"
#include "broker/moves/trashes.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/broker/management/retries.h"

namespace tarry {
namespace {

using Handle = std::shared_ptr<QueueHandle>;
/// Has an entry for each queue or trash whose messages are judged one by one.
using LetterReaders = std::map<QueueId, std::shared_ptr<const LetterReader>>;

/// Asks queues, a few at a time, and gives each answer to `take` on the first shard. `ask` gets a
/// queue and the function that takes its answer.
template <class Part>
class QueueRound : public std::enable_shared_from_this<QueueRound<Part>> {
 public:
  std::vector<Handle> queues;
  size_t at_once = 2;
  std::function<void(const Handle&, std::function<void(Part)>)> ask;
  std::function<void(const Handle&, Part)> take;
  std::function<void()> done;

  void start(Core& core) {
    shard_ = core.shards[0];
    after_effects(core, [self = this->shared_from_this()] { self->go_on(); });
  }

 private:
  void go_on() {
    if (running_ == 0 && next_ == queues.size()) return done();
    for (; running_ < at_once && next_ < queues.size(); ++running_) {
      const Handle queue = std::move(queues[next_++]);
      ask(queue, [self = this->shared_from_this(), queue](Part part) {
        self->shard_->post([self, queue, part = std::move(part)]() mutable {
          --self->running_;
          self->take(queue, std::move(part));
          self->go_on();
        });
      });
    }
  }

  Shard* shard_ = nullptr;
  size_t next_ = 0, running_ = 0;
};

/// Decides by a queue's figures, so that a broker with many idle queues asks few of them.
bool may_have_match(const QueueIndex::Item& queue, const MessageFilter& filter) {
  const QueueFigures& figures = *queue.figures;
  if (queue.identity->type == QueueType::stream) return false;
  if (!filter.ids.empty() && std::ranges::count(filter.ids, queue.id.value, &MessageId::queue) == 0)
    return false;
  // A message that waits for its x-delay has not failed, so only a search for anything finds it.
  const bool anything = filter.allows(MessageState::ready);
  if (queue.identity->exclusive || (queue.identity->type == QueueType::holding && !anything))
    return false;
  if (filter.stored_in) return queue.identity->name == *filter.stored_in;
  if (filter.allows(MessageState::dead) && figures.may_hold_letters) return true;
  if (filter.queue && queue.identity->name != *filter.queue) return false;
  const bool has_retries = figures[Figure::delayed] + figures[Figure::breaker_open] +
                               figures[Figure::groups_breaker_open] >
                           0;
  return (filter.allows(MessageState::waiting) && has_retries) ||
         (filter.allows(MessageState::planned) && figures[Figure::planned] > 0) ||
         (filter.allows(MessageState::unacked) && figures[Figure::unacked] > 0) ||
         (anything &&
          figures[Figure::ready] + figures[Figure::unacked] + figures[Figure::dead_lettering] > 0);
}

bool wants_trash_of(const std::string& name, const MessageFilter& filter) {
  return (filter.allows(MessageState::dropped) || filter.allows(MessageState::discarded)) &&
         filter.queue.value_or(name) == name && filter.stored_in.value_or(name) == name;
}

/// Returns the filter for one queue or trash. See SearchQuery for `or_held`.
MessageFilter filter_in(const QueueHandle& holder, MessageFilter filter, bool or_held,
                        const LetterReaders& readers) {
  if (const auto found = readers.find(holder.id); found != readers.end())
    filter.reader = found->second;
  if (or_held && filter.queue == holder.identity.name)
    filter.stored_in = std::exchange(filter.queue, std::nullopt);
  return filter;
}

MessageState state_in(const QueueHandle& trash) {
  return trash_kind(trash.id) == TrashKind::dropped ? MessageState::dropped
                                                    : MessageState::discarded;
}

/// An action takes discarded messages only if it names them.
bool trash_may_have_match(const QueueHandle& trash, const MessageFilter& filter, bool acts) {
  const MessageState state = state_in(trash);
  return wants_trash_of(trash.identity.name, filter) && filter.allows(state) &&
         (!acts || std::ranges::count(filter.states, state) > 0) &&
         (filter.ids.empty() ||
          std::ranges::count(filter.ids, trash.id.value, &MessageId::queue) > 0);
}

void add_problem(std::vector<std::string>& problems, std::string text) {
  constexpr size_t kProblemsMax = 20;
  if (problems.size() < kProblemsMax) problems.push_back(std::move(text));
}

/// A queue that was deleted meanwhile has no matches, which is no problem.
bool has_failed(const std::optional<PeerError>& error) { return error && error->code != 404; }

void add_counts(MatchCounts& sum, const MatchCounts& more) {
  sum = {sum.dead + more.dead,
         sum.ready + more.ready,
         sum.waiting + more.waiting,
         sum.dropped + more.dropped,
         sum.last_attempt + more.last_attempt,
         sum.planned + more.planned,
         sum.unacked + more.unacked,
         sum.discarded + more.discarded};
}

/// Keeps the first messages of both. Nothing may follow the point up to which either is complete.
void merge_into(MessagePage& page, SearchResult more, size_t limit) {
  if (more.next && (!page.next || *more.next < *page.next)) page.next = more.next;
  std::vector<FoundMessage>& all = page.messages;
  const auto middle = all.insert(all.end(), std::make_move_iterator(more.messages.begin()),
                                 std::make_move_iterator(more.messages.end()));
  std::ranges::inplace_merge(all, middle, std::less<>(), &FoundMessage::key);
  size_t kept = 0;
  for (uint64_t weight = 0; kept < all.size() && !(page.next && *page.next < all[kept].key);
       weight += all[kept++].weight()) {
    if (kept < limit && weight < kFoundBytesMax) continue;
    page.next = all[kept - 1].key;
    break;
  }
  all.resize(kept);
}

struct ChosenQueues {
  LetterReaders readers;
  std::vector<Handle> queues;
  std::vector<Handle> filling;  // They have messages on the way to a trash that may match.
  uint64_t unreadable = 0;
  std::vector<std::string> problems;
};

/// Carries out a FailureOrder.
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
    outcome_.unreadable = chosen.unreadable;
    outcome_.problems = std::move(chosen.problems);
    const auto round = std::make_shared<QueueRound<SearchResult>>();
    round->queues = std::move(chosen.queues);
    round->ask = [this](const Handle& queue, auto done) {
      if (outcome_.at_ms == 0) set_limit_in_time();
      queue->search({.filter = filter_for(*queue), .counts_last_attempts = true, .act = order_.act},
                    std::move(done));
    };
    round->take = [this](const Handle& queue, const SearchResult& found) { plan(queue, found); };
    round->done = [self = shared_from_this()] {
      if (self->outcome_.at_ms == 0) self->set_limit_in_time();
      self->count_left_held();
    };
    round->start(core_);
  }

 private:
  struct Step {
    Handle queue;
    bool dead;
    uint64_t count;
    RedriveTargets origins{};
    bool has_owner = false;
  };

  MessageFilter filter_for(const QueueHandle& queue) const {
    return filter_in(queue, order_.filter, order_.or_held, readers_);
  }

  /// Whoever names a dead-letter queue as `queue` has to learn why its letters stay.
  void count_left_held() {
    if (!named_ || order_.or_held || !order_.filter.allows(MessageState::dead)) return next_step();
    SearchQuery query{.filter = filter_in(*named_, order_.filter, true, readers_)};
    query.filter.states = {MessageState::dead};
    named_->search(query, [self = shared_from_this()](const SearchResult& found) {
      const uint64_t held = found.error ? 0 : found.counts.dead;
      self->core_.shards[0]->post([self, held] {
        self->outcome_.left_held = held - std::min(held, self->own_of_named_);
        self->next_step();
      });
    });
  }

  /// A message that fails again during the action must not be taken a second time.
  void set_limit_in_time() {
    std::optional<uint64_t>& before_ms = order_.filter.failed_before_ms;
    before_ms = std::min(core_.clock.wall_now().ceil_ms() + 1, before_ms.value_or(UINT64_MAX));
    outcome_.at_ms = *before_ms;
  }

  void plan(const Handle& queue, const SearchResult& found) {
    if (has_failed(found.error)) add_problem(outcome_.problems, found.error->text);
    if (found.error) return;
    add_counts(outcome_.matched, found.counts);
    if (queue->identity.name == order_.filter.queue && queue->identity.type != QueueType::trash) {
      named_ = queue;
      own_of_named_ = found.counts.dead + found.left.without_origin + found.left.doubtful;
    }
    outcome_.left.unnamed += found.left.unnamed;
    outcome_.left.without_origin += found.left.without_origin;
    outcome_.left.doubtful += found.left.doubtful;
    const uint64_t waiting = found.counts.waiting + found.counts.planned;
    if (waiting > 0) steps_.push_back({queue, false, waiting});
    if (found.counts.dead > 0) steps_.push_back({queue, true, found.counts.dead, found.origins});
    const uint64_t trashed = found.counts.dropped + found.counts.discarded;
    if (trashed > 0) steps_.push_back({queue, true, trashed});
    if (const uint64_t own = waiting + trashed) outcome_.failed_in[queue->identity.name] += own;
    for (const auto& [origin, count] : found.origins) outcome_.failed_in[origin] += count;
    if (!order_.dry_run) return;
    std::shared_lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(queue->identity.vhost);
    const auto entry = vhost ? vhost->find_queue(queue->identity.name) : nullptr;
    if (!entry) return;
    if (order_.act == WaitingAct::dead_letter && waiting > 0 &&
        !core_.registry.effective(entry->identity(), *entry).dead_letter_exchange) {
      add_problem(outcome_.problems, queue_named(queue->identity.name, vhost->name) +
                                         " has no dead-letter exchange, so its messages stay");
    }
    if (order_.act == WaitingAct::redeliver && found.counts.dead > 0 &&
        !is_dead_letter_queue(*vhost, queue->identity.name)) {
      if (auto right = check_right(*vhost, &login_, Right::write, "exchange", ""); !right)
        add_problem(outcome_.problems, "dead letters cannot be redriven: " + right.error().text);
    }
    for (const auto& [origin, count] : found.origins) {
      if (order_.act != WaitingAct::redeliver || vhost->find_queue(origin)) continue;
      add_problem(outcome_.problems, queue_named(origin, vhost->name) +
                                         " does not exist, so its dead letters will stay in '" +
                                         queue->identity.name + "'");
    }
  }

  /// Each queue gets its share of the rate, so that all of them end together.
  std::optional<double> rate_of(const Step& step) const {
    if (!order_.rate) return std::nullopt;
    return *order_.rate * static_cast<double>(step.count) /
           static_cast<double>(outcome_.matched.taken());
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
    if (order_.dry_run || next_ == steps_.size()) return answer_(std::move(outcome_));
    if (steps_[next_].queue->identity.type == QueueType::trash &&
        order_.act == WaitingAct::redeliver && !std::exchange(steps_[next_].has_owner, true))
      return restore_owner();
    const Step& step = steps_[next_++];
    const QueueIdentity& identity = step.queue->identity;
    if (!step.dead) {
      const WaitingOrder order{order_.act,
                               {},
                               filter_for(*step.queue),
                               rate_of(step),
                               order_.reset_budget.value_or(false),
                               order_.delay_ms};
      return retries_.act_on_waiting(
          login_, identity.vhost, identity.name, order,
          [self = shared_from_this()](const Result<WaitingOutcome, PeerError>& result) {
            self->end_step(result ? *result : WaitingOutcome{.error = result.error()});
          });
    }
    RedriveRequest request{
        "", {}, rate_of(step), filter_for(*step.queue), order_.reset_budget.value_or(true)};
    const bool from_trash = identity.type == QueueType::trash;
    request.filter.states = {from_trash ? state_in(*step.queue) : MessageState::dead};
    request.discard = order_.act == WaitingAct::drop;
    const auto started = [self = shared_from_this(),
                          count = step.count](const Result<RedriveStarted, PeerError>& result) {
      if (!result) return self->end_step({.error = result.error()});
      if (result->id != 0) self->outcome_.redrives.push_back(result->id);
      self->end_step({.affected = result->id != 0 ? count : result->matched});
    };
    // To drop messages, the right to read them is enough, as for a purge. The same goes for
    // giving a queue its own messages back, as for a requeue.
    if (request.discard || from_trash)
      return core_.redrives->start(login_, step.queue, request,
                                   once_in_force<RedriveStarted>(core_, started));
    retries_.start_redrive(login_, identity.vhost, identity.name, request, started);
  }

  void end_step(const WaitingOutcome& result) {
    const Step& step = steps_[next_ - 1];
    const QueueIdentity& identity = step.queue->identity;
    outcome_.affected += result.affected;
    outcome_.failed += result.error ? step.count : result.failed;
    if (result.affected > 0) {
      outcome_.queues[identity.name] += result.affected;
      for (const auto& [origin, count] : step.origins) outcome_.queues[origin] += count;
    }
    if (result.error) add_problem(outcome_.problems, result.error->text);
    if (!result.reason.empty())
      add_problem(outcome_.problems,
                  queue_named(identity.name, identity.vhost) + ": " + result.reason);
    core_.shards[0]->post([self = shared_from_this()] { self->next_step(); });
  }

  Core& core_;
  RetryOperations& retries_;
  const Login login_;
  FailureOrder order_;
  const Answer<FailureOutcome> answer_;
  LetterReaders readers_;
  FailureOutcome outcome_;
  std::vector<Step> steps_;
  size_t next_ = 0;
  Handle named_;               // the filter's `queue`, if it was searched
  uint64_t own_of_named_ = 0;  // its dead letters that have it as their origin
};

class FailureManager final : public FailureOperations {
 public:
  FailureManager(Core& core, RetryOperations& retries) : core_(core), retries_(retries) {}

  void causes(const Login& login, std::string vhost, std::string stored_in,
              Answer<CauseList> answer) override {
    MessageFilter failed{
        .states = {MessageState::waiting, MessageState::dead, MessageState::dropped}};
    if (!stored_in.empty()) failed.stored_in = stored_in;
    struct Sum {
      std::map<std::tuple<std::string, std::string, std::string>, CauseRow> rows;
      CauseList list;
    };
    const auto sum = std::make_shared<Sum>();
    const auto round = std::make_shared<QueueRound<CauseCensus>>();
    ChosenQueues chosen = queues_for(login, vhost, failed, false);
    sum->list.unreadable = chosen.unreadable;
    if (stored_in.empty()) sum->list.trash = trash_findings(login, vhost);
    round->queues = std::move(chosen.queues);
    round->at_once = 16;
    round->ask = [](const Handle& queue, auto done) { queue->count_causes(std::move(done)); };
    round->take = [sum, readers = std::move(chosen.readers)](const Handle& queue,
                                                             CauseCensus census) {
      if (has_failed(census.error)) add_problem(sum->list.problems, census.error->text);
      const QueueIdentity& holder = queue->identity;
      if (const auto found = readers.find(queue->id); found != readers.end())
        keep_readable(census, holder, *found->second);
      if (census.snoozed > 0) sum->list.snoozed[holder.name] += census.snoozed;
      for (const CauseCount& count : census.counts)
        add_to_row(sum->rows[{holder.vhost, failed_in(holder, count), count.id}], holder, count);
    };
    round->done = [sum, answer = std::move(answer)] {
      std::vector<CauseRow>& rows = sum->list.rows;
      rows.reserve(sum->rows.size());
      for (auto& [key, row] : sum->rows) rows.push_back(std::move(row));
      std::ranges::stable_sort(rows, std::greater<>(), [](const CauseRow& row) {
        return row.waiting + row.dead + row.dropped;
      });
      answer(std::move(sum->list));
    };
    round->start(core_);
  }

  void search(const Login& login, std::string vhost, SearchQuery query,
              Answer<MessagePage> answer) override {
    const MessageFilter filter = query.filter;
    choose(login, vhost, filter, false,
           [this, query = std::move(query), answer = std::move(answer)](ChosenQueues chosen) {
             search_in(std::move(chosen), query, answer);
           });
  }

  void search_in(ChosenQueues chosen, SearchQuery query, const Answer<MessagePage>& answer) {
    const auto page = std::make_shared<MessagePage>();
    page->unreadable = chosen.unreadable;
    page->problems = std::move(chosen.problems);
    const auto round = std::make_shared<QueueRound<SearchResult>>();
    round->queues = std::move(chosen.queues);
    round->take = [page, limit = query.limit](const Handle&, SearchResult found) {
      if (has_failed(found.error)) add_problem(page->problems, found.error->text);
      if (found.error) return;
      add_counts(page->counts, found.counts);
      merge_into(*page, std::move(found), limit);
    };
    round->ask = [query = std::move(query), readers = std::move(chosen.readers)](
                     const Handle& queue, auto done) {
      SearchQuery own = query;
      own.filter = filter_in(*queue, query.filter, query.or_held, readers);
      queue->search(std::move(own), std::move(done));
    };
    round->done = [page, answer] { read_body_files(page, 0, answer); };
    round->start(core_);
  }

  void act(const Login& login, std::string vhost, FailureOrder order,
           Answer<FailureOutcome> answer) override {
    const bool takes_dead = order.act == WaitingAct::redeliver || order.act == WaitingAct::drop;
    std::vector<MessageState> states;
    if (order.filter.allows(MessageState::waiting)) states.push_back(MessageState::waiting);
    if (order.filter.allows(MessageState::dead) && takes_dead) states.push_back(MessageState::dead);
    if (order.filter.names(MessageState::dropped) && takes_dead)
      states.push_back(MessageState::dropped);
    if (order.filter.names(MessageState::discarded) && takes_dead)
      states.push_back(MessageState::discarded);
    if (order.filter.names(MessageState::planned)) states.push_back(MessageState::planned);
    if (states.empty()) {
      return answer(
          bad_request(std::string("the filter selects no message that this action takes; it "
                                  "takes waiting messages") +
                      (takes_dead ? ", dead letters and dropped messages" : " only")));
    }
    order.filter.states = std::move(states);
    order.filter.any_state = false;
    choose(login, vhost, order.filter, true, [=, this](ChosenQueues chosen) {
      // Dead letters may be in any queue, but a queue's trash has only its own messages.
      const auto& named = order.filter.queue ? order.filter.queue : order.filter.stored_in;
      const auto is_of_trash = [](MessageState state) {
        return state == MessageState::dropped || state == MessageState::discarded;
      };
      if (named && chosen.queues.empty() && chosen.unreadable > 0 &&
          std::ranges::all_of(order.filter.states, is_of_trash)) {
        return answer(PeerError::access_refused("user '" + login.user + "' may not read queue '" +
                                                *named + "' or its trash"));
      }
      std::make_shared<FailureAction>(core_, retries_, login, order, answer)
          ->count(std::move(chosen));
    });
  }

 private:
  /// A purge answers before its messages are in the trash, and whoever looks there must find them.
  void choose(const Login& login, const std::string& vhost, const MessageFilter& filter, bool acts,
              const std::function<void(ChosenQueues)>& then) {
    const auto chosen = std::make_shared<ChosenQueues>(queues_for(login, vhost, filter, acts));
    if (chosen->filling.empty()) return then(std::move(*chosen));
    const auto round = std::make_shared<QueueRound<bool>>();
    round->queues = chosen->filling;
    round->at_once = round->queues.size();
    round->ask = [](const Handle& queue, const auto& done) { queue->await_trash(done); };
    round->take = [=, this](const Handle& queue, bool has_arrived) {
      const QueueIdentity& its = queue->identity;
      if (!has_arrived) {
        add_problem(chosen->problems, queue_named(its.name, its.vhost) +
                                          " has more messages on their way to its trash");
      }
      for (Handle& trash : core_.trashes->find(its.vhost, its.name)) {
        if (trash_may_have_match(*trash, filter, acts)) chosen->queues.push_back(std::move(trash));
      }
    };
    round->done = [=, this] {
      add_readers(login, *chosen);
      std::set<QueueId> seen;
      std::erase_if(chosen->queues,
                    [&](const Handle& one) { return !seen.insert(one->id).second; });
      then(std::move(*chosen));
    };
    round->start(core_);
  }

  ChosenQueues queues_for(const Login& login, const std::string& vhost_name,
                          const MessageFilter& filter, bool acts) {
    ChosenQueues chosen;
    const auto read = [&](RegistryReader& reader, std::vector<Handle>& out) {
      reader.each_vhost(scope_of(login, vhost_name), [&](const Vhost& vhost) {
        const auto may_read = [&](const std::string& name) {
          const bool by_letter = is_dead_letter_queue(vhost, name);
          // The filter's queue may be the one in which they failed, or the one that holds them.
          const bool may =
              (by_letter && filter.queue.value_or(name) == name) ||
              check_right(vhost, &login, Right::read, "queue", by_letter ? *filter.queue : name);
          chosen.unreadable += may ? 0 : 1;
          return may;
        };
        std::set<QueueId> stored;
        for (Handle& trash : core_.trashes->stored_in(vhost.name)) {
          stored.insert(trash->id);
          if (trash_may_have_match(*trash, filter, acts) && may_read(trash->identity.name))
            out.push_back(std::move(trash));
        }
        const auto visit = [&](const QueueIndex::Item& queue) {
          const std::string& name = queue.identity->name;
          const bool itself = may_have_match(queue, filter);
          const bool fills =
              (*queue.figures)[Figure::trash_pending] > 0 && wants_trash_of(name, filter);
          std::vector<Handle> trashes = trashes_of(queue, filter, acts);
          std::erase_if(trashes, [&](const Handle& one) { return stored.contains(one->id); });
          if ((!itself && !fills && trashes.empty()) || !may_read(name)) return;
          if (itself) out.push_back(queue.entry->handle);
          if (fills) chosen.filling.push_back(queue.entry->handle);
          out.insert(out.end(), trashes.begin(), trashes.end());
        };
        reader.each_queue(vhost, {.name = true, .figures = true}, visit);
      });
    };
    chosen.queues = gather<Handle>(core_, read);
    add_readers(login, chosen);
    return chosen;
  }

  /// A queue may have ceased to be a dead-letter queue since it was chosen as one.
  void add_readers(const Login& login, ChosenQueues& chosen) const {
    std::erase_if(chosen.queues, [&](const Handle& queue) {
      const QueueIdentity& its = queue->identity;
      if (auto reader = letter_reader(core_, login, its.vhost, its.name)) {
        chosen.readers[queue->id] = std::move(reader);
        return false;
      }
      const std::shared_lock lock(core_.registry.mutex);
      const auto vhost = core_.registry.find_vhost(its.vhost);
      return !vhost || !check_right(*vhost, &login, Right::read, "queue", its.name);
    });
  }

  std::vector<TrashFinding> trash_findings(const Login& login, const std::string& vhost_name) {
    return gather<TrashFinding>(core_, [&](RegistryReader& reader, std::vector<TrashFinding>& out) {
      reader.each_vhost(scope_of(login, vhost_name), [&](const Vhost& vhost) {
        for (TrashFinding& one : core_.trashes->findings_in(vhost.name)) {
          if (one.queue.empty() || check_right(vhost, &login, Right::read, "queue", one.queue))
            out.push_back(std::move(one));
        }
      });
    });
  }

  std::vector<Handle> trashes_of(const QueueIndex::Item& queue, const MessageFilter& filter,
                                 bool acts) const {
    const uint64_t dropped = (*queue.figures)[Figure::trash_messages];
    const uint64_t discarded = (*queue.figures)[Figure::trash_discarded];
    if (dropped + discarded == 0) return {};
    auto parts = core_.trashes->find(queue.identity->vhost, queue.identity->name);
    std::erase_if(parts, [&](const Handle& part) {
      return (state_in(*part) == MessageState::dropped ? dropped : discarded) == 0 ||
             !trash_may_have_match(*part, filter, acts);
    });
    return parts;
  }

  Core& core_;
  RetryOperations& retries_;
};

}  // namespace

std::shared_ptr<FailureOperations> make_failure_manager(Core& core, RetryOperations& retries) {
  return std::make_shared<FailureManager>(core, retries);
}

}  // namespace tarry
