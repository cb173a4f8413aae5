#include "broker/failures/queue_choice.h"

#include <algorithm>
#include <set>

#include "broker/auth/access.h"
#include "broker/management/dead_letter_queues.h"
#include "broker/moves/trashes.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/oauth/grant.h"
#include "tarrymq/queue/stream_page.h"

namespace tarry {
namespace {

/// Decides by a queue's figures, so that a broker with many idle queues asks few of them.
bool may_have_match(const QueueIndex::Item& queue, const MessageFilter& filter) {
  const QueueFigures& figures = *queue.figures;
  if (queue.identity->type == QueueType::stream) return false;
  if (!filter.ids.empty() && std::ranges::count(filter.ids, queue.id.value, &MessageId::queue) == 0)
    return false;
  // A message that waits for its x-delay has not failed, so only a search for anything finds it.
  const bool anything = filter.allows(MessageState::ready);
  if (queue.identity->type == QueueType::holding && !anything) return false;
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

/// A stream's messages are in no state of the filter. They count as ready, and may be dead letters.
bool stream_may_have_match(const QueueIndex::Item& stream, const MessageFilter& filter) {
  const std::string& name = stream.identity->name;
  if (stream.identity->type != QueueType::stream || !filter.ids.empty() ||
      (*stream.figures)[Figure::ready] == 0)
    return false;
  if (filter.stored_in) return name == *filter.stored_in;
  return filter.queue == name || (filter.allows(MessageState::ready) &&
                                  (!filter.queue || filter.allows(MessageState::dead)));
}

bool trash_may_have_match(const QueueHandle& trash, const MessageFilter& filter) {
  return wants_trash_of(trash.identity.name, filter) && filter.allows(state_in(trash)) &&
         (filter.ids.empty() ||
          std::ranges::count(filter.ids, trash.id.value, &MessageId::queue) > 0);
}

std::vector<SharedQueue> trashes_of(const Core& core, const QueueIndex::Item& queue,
                                    const MessageFilter& filter) {
  const uint64_t dropped = (*queue.figures)[Figure::trash_messages];
  const uint64_t discarded = (*queue.figures)[Figure::trash_discarded];
  if (dropped + discarded == 0) return {};
  auto parts = core.trashes->find(queue.identity->vhost, queue.identity->name);
  std::erase_if(parts, [&](const SharedQueue& part) {
    return (state_in(*part) == MessageState::dropped ? dropped : discarded) == 0 ||
           !trash_may_have_match(*part, filter);
  });
  return parts;
}

/// A queue may have ceased to be a dead-letter queue since it was chosen as one.
void add_readers(const Core& core, const Login& login, ChosenQueues& chosen) {
  std::erase_if(chosen.queues, [&](const SharedQueue& queue) {
    const QueueIdentity& its = queue->identity;
    if (auto reader = letter_reader(core, login, its.vhost, its.name)) {
      chosen.readers[queue->id] = std::move(reader);
      return false;
    }
    const std::shared_lock lock(core.registry.mutex);
    const auto vhost = core.registry.find_vhost(its.vhost);
    return !vhost || !check_right(*vhost, &login, Right::read, "queue", its.name);
  });
}

/// Whoever sees the totals of every vhost is told of the queues in those that are closed to it.
Scope scope_with_closed_vhosts(const Core& core, const Login& login, const std::string& vhost) {
  const std::shared_lock lock(core.registry.mutex);
  const UserInfo* user = find_in(*core.registry.users, login.user);
  const auto has_tag = [&](const char* tag) {
    return login.token ? login.token->has_tag(tag) : user != nullptr && user->has_tag(tag);
  };
  return has_tag("administrator") || has_tag("monitoring") ? Scope{vhost} : scope_of(login, vhost);
}

/// Chooses among the queues of one vhost.
struct QueueChooser {
  const Core& core;
  const Login& login;
  const Vhost& vhost;
  const MessageFilter& filter;
  ChosenQueues& chosen;
  std::vector<SharedQueue>& out;
  const bool is_open = login.unrestricted || vhost.is_open_to(login.user, login.token.get());
  std::set<QueueId> stored{};

  bool may_read(const std::string& name) const {
    const bool by_letter = is_open && is_dead_letter_queue(vhost, name);
    // The filter's queue may be the one in which they failed, or the one that holds them.
    const bool may = (by_letter && filter.queue.value_or(name) == name) ||
                     check_right(vhost, &login, Right::read, "queue",
                                 by_letter ? filter.queue.value_or(name) : name);
    chosen.unsearched.unreadable += may ? 0 : 1;
    return may;
  }

  void add_stored_trashes() {
    for (SharedQueue& trash : core.trashes->stored_in(vhost.name)) {
      stored.insert(trash->id);
      if (trash_may_have_match(*trash, filter) && may_read(trash->identity.name))
        out.push_back(std::move(trash));
    }
  }

  void visit(const QueueIndex::Item& queue) const {
    const std::string& name = queue.identity->name;
    if (stream_may_have_match(queue, filter) && may_read(name))
      chosen.streams.push_back(queue.entry->handle);
    const bool itself = may_have_match(queue, filter);
    if (queue.identity->exclusive) {
      chosen.unsearched.exclusive += itself && is_open ? 1 : 0;
      return;
    }
    const bool fills = (*queue.figures)[Figure::trash_pending] > 0 && wants_trash_of(name, filter);
    std::vector<SharedQueue> trashes = trashes_of(core, queue, filter);
    std::erase_if(trashes, [&](const SharedQueue& one) { return stored.contains(one->id); });
    if (!itself && !fills && trashes.empty()) return;
    if (!may_read(name)) {
      chosen.unreadable_holders += queue.figures->may_hold_letters ? 1U : 0U;
      return;
    }
    if (itself) out.push_back(queue.entry->handle);
    if (fills) chosen.filling.push_back(queue.entry->handle);
    out.insert(out.end(), trashes.begin(), trashes.end());
  }
};

/// Reads page after page until the first match, the end of the stream or the deadline.
void read_until_match(Core& core, const SharedQueue& stream, const StreamQuery& query,
                      SteadyTime deadline, uint64_t large_bodies,
                      const std::function<void(StreamPage)>& done) {
  stream->read_stream(query, [=, &core](StreamPage page) {
    page.large_bodies += large_bodies;
    if (page.error || page.at_end || !page.messages.empty() || core.clock.steady_now() >= deadline)
      return done(std::move(page));
    StreamQuery rest = query;
    rest.from = {StreamPoint::Kind::offset, page.next_offset};
    core.shards[0]->post([=, &core, large = page.large_bodies] {
      read_until_match(core, stream, rest, deadline, large, done);
    });
  });
}

}  // namespace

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

void add_problem(std::vector<std::string>& problems, std::string text) {
  constexpr size_t kProblemsMax = 20;
  if (problems.size() < kProblemsMax) problems.push_back(std::move(text));
}

ChosenQueues queues_for(Core& core, const Login& login, const std::string& vhost,
                        const MessageFilter& filter) {
  ChosenQueues chosen;
  const Scope scope = scope_with_closed_vhosts(core, login, vhost);
  const auto read = [&](RegistryReader& reader, std::vector<SharedQueue>& out) {
    reader.each_vhost(scope, [&](const Vhost& one) {
      QueueChooser chooser{core, login, one, filter, chosen, out};
      chooser.add_stored_trashes();
      reader.each_queue(one, {.name = true, .figures = true},
                        [&](const QueueIndex::Item& queue) { chooser.visit(queue); });
    });
  };
  chosen.queues = gather<SharedQueue>(core, read);
  add_readers(core, login, chosen);
  return chosen;
}

void choose_queues(Core& core, const Login& login, const std::string& vhost,
                   const MessageFilter& filter, const std::function<void(ChosenQueues)>& then) {
  const auto chosen = std::make_shared<ChosenQueues>(queues_for(core, login, vhost, filter));
  if (chosen->filling.empty()) return then(std::move(*chosen));
  const auto round = std::make_shared<QueueRound<bool>>();
  round->queues = chosen->filling;
  round->at_once = round->queues.size();
  round->ask = [](const SharedQueue& queue, const auto& done) { queue->await_trash(done); };
  round->take = [=, &core](const SharedQueue& queue, bool has_arrived) {
    const QueueIdentity& its = queue->identity;
    if (!has_arrived) {
      add_problem(chosen->problems, queue_named(its.name, its.vhost) +
                                        " has more messages on their way to its trash");
    }
    for (SharedQueue& trash : core.trashes->find(its.vhost, its.name)) {
      if (trash_may_have_match(*trash, filter)) chosen->queues.push_back(std::move(trash));
    }
  };
  round->done = [=, &core] {
    add_readers(core, login, *chosen);
    std::set<QueueId> seen;
    std::erase_if(chosen->queues,
                  [&](const SharedQueue& one) { return !seen.insert(one->id).second; });
    then(std::move(*chosen));
  };
  round->start(core);
}

void search_streams(Core& core, std::vector<SharedQueue> streams, const MessageFilter& filter,
                    FailureOutcome& outcome, std::function<void()> done) {
  constexpr int64_t kStreamSearchMs = 10'000;
  const SteadyTime deadline = core.clock.steady_now().plus_ms(kStreamSearchMs);
  const auto round = std::make_shared<QueueRound<StreamPage>>();
  round->queues = std::move(streams);
  round->ask = [&core, filter, deadline](const SharedQueue& stream, const auto& take) {
    if (core.clock.steady_now() >= deadline) return take({});
    StreamQuery query{.filter = filter_in(*stream, filter, true, {})};
    query.filter.any_state = true;
    read_until_match(core, stream, query, deadline, 0, take);
  };
  round->take = [&outcome](const SharedQueue& stream, const StreamPage& page) {
    outcome.unsearched.large_bodies += page.large_bodies;
    if (has_failed(page.error)) add_problem(outcome.problems, page.error->text);
    if (!page.messages.empty()) return add_name(outcome.streams, *stream);
    if (!page.at_end && !page.error) add_name(outcome.unsearched.streams, *stream);
  };
  round->done = std::move(done);
  round->start(core);
}

}  // namespace tarry
