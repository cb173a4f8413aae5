#include <algorithm>
#include <tuple>

#include "broker/auth/access.h"
#include "broker/failures/cause_rows.h"
#include "broker/failures/erasure.h"
#include "broker/failures/failure_action.h"
#include "broker/failures/queue_choice.h"
#include "broker/moves/trashes.h"
#include "broker/registry/registry_reader.h"

namespace tarry {
namespace {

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
    ChosenQueues chosen = queues_for(core_, login, vhost, failed);
    sum->list.unreadable = chosen.unsearched.unreadable;
    sum->list.unreadable_holders = chosen.unreadable_holders;
    if (stored_in.empty()) sum->list.trash = trash_findings(login, vhost);
    round->queues = std::move(chosen.queues);
    round->at_once = 16;
    round->ask = [](const SharedQueue& queue, auto done) { queue->count_causes(std::move(done)); };
    round->take = [sum, readers = std::move(chosen.readers)](const SharedQueue& queue,
                                                             CauseCensus census) {
      if (has_failed(census.error)) add_problem(sum->list.problems, census.error->text);
      const QueueIdentity& holder = queue->identity;
      const size_t all = census.counts.size();
      if (const auto found = readers.find(queue->id); found != readers.end())
        keep_readable(census, holder, *found->second);
      if (census.counts.size() < all) ++sum->list.unreadable;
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
    choose_queues(core_, login, vhost, filter,
                  [this, query = std::move(query), answer = std::move(answer)](
                      ChosenQueues chosen) { search_in(std::move(chosen), query, answer); });
  }

  void search_in(ChosenQueues chosen, SearchQuery query, const Answer<MessagePage>& answer) {
    const auto page = std::make_shared<MessagePage>();
    page->unsearched = chosen.unsearched;
    // Whether a letter of another queue has matched would tell what is in it.
    for (const SharedQueue& queue : chosen.queues) {
      const std::string& name = queue->identity.name;
      if (chosen.readers.contains(queue->id) && query.filter.queue.value_or(name) == name)
        ++page->unsearched.unreadable;
    }
    for (const SharedQueue& stream : chosen.streams) add_name(page->unsearched.streams, *stream);
    page->problems = std::move(chosen.problems);
    const auto round = std::make_shared<QueueRound<SearchResult>>();
    round->queues = std::move(chosen.queues);
    round->take = [page, limit = query.limit](const SharedQueue&, SearchResult found) {
      if (has_failed(found.error)) add_problem(page->problems, found.error->text);
      if (found.error) return;
      page->counts += found.counts;
      page->unsearched.large_bodies += found.spared.large_bodies;
      merge_into(*page, std::move(found), limit);
    };
    round->ask = [query = std::move(query), readers = std::move(chosen.readers)](
                     const SharedQueue& queue, auto done) {
      SearchQuery own = query;
      own.filter = filter_in(*queue, query.filter, query.or_held, readers);
      queue->search(std::move(own), std::move(done));
    };
    round->done = [page, answer] { read_body_files(page, 0, answer); };
    round->start(core_);
  }

  void act(const Login& login, std::string vhost, FailureOrder order,
           Answer<FailureOutcome> answer) override {
    MessageFilter& filter = order.filter;
    if (filter.states.empty() && filter.ids.empty() && !filter.any_state && !order.waiting_in) {
      filter.any_state = order.act == WaitingAct::erase;
      if (!filter.any_state) filter.states = {MessageState::waiting, MessageState::dead};
    }
    if (order.as_of_ms)
      filter.failed_before_ms =
          std::min(*order.as_of_ms, filter.failed_before_ms.value_or(UINT64_MAX));
    if (order.act == WaitingAct::erase && !order.dry_run)
      return start_erasure(core_, *this, login, vhost, std::move(order), std::move(answer));
    start_action(core_, retries_, login, vhost, std::move(order), std::move(answer));
  }

 private:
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

  Core& core_;
  RetryOperations& retries_;
};

}  // namespace

std::shared_ptr<FailureOperations> make_failure_manager(Core& core, RetryOperations& retries) {
  return std::make_shared<FailureManager>(core, retries);
}

}  // namespace tarry
