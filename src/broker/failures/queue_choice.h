#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "broker/management/managers.h"
#include "tarrymq/broker/management/failures.h"

// Finds the queues in which a filter may match. Lists and actions share it, so they agree.
namespace tarry {

using SharedQueue = std::shared_ptr<QueueHandle>;
/// Has an entry for each queue or trash whose messages are judged one by one.
using LetterReaders = std::map<QueueId, std::shared_ptr<const LetterReader>>;

/// Asks queues, a few at a time, and gives each answer to `take` on the first shard. `ask` gets a
/// queue and the function that takes its answer.
template <class Part>
class QueueRound : public std::enable_shared_from_this<QueueRound<Part>> {
 public:
  std::vector<SharedQueue> queues;
  size_t at_once = 2;
  std::function<void(const SharedQueue&, std::function<void(Part)>)> ask;
  std::function<void(const SharedQueue&, Part)> take;
  std::function<void()> done;

  void start(Core& core) {
    shard_ = core.shards[0];
    after_effects(core, [self = this->shared_from_this()] { self->go_on(); });
  }

 private:
  void go_on() {
    if (running_ == 0 && next_ == queues.size()) return done();
    for (; running_ < at_once && next_ < queues.size(); ++running_) {
      const SharedQueue queue = std::move(queues[next_++]);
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

struct ChosenQueues {
  LetterReaders readers;
  std::vector<SharedQueue> queues, streams;
  std::vector<SharedQueue> filling;  // They have messages on the way to a trash that may match.
  Unsearched unsearched;
  uint64_t unreadable_holders = 0;  // as in CauseList
  std::vector<std::string> problems;
};

/// It looks at every queue's figures, so a shard should not call it or the next function.
ChosenQueues queues_for(Core& core, const Login& login, const std::string& vhost,
                        const MessageFilter& filter);
/// Also waits for the messages that are on their way to a trash, because a purge answers before
/// they are there. `then` runs at once or on the first shard.
void choose_queues(Core& core, const Login& login, const std::string& vhost,
                   const MessageFilter& filter, const std::function<void(ChosenQueues)>& then);
/// Returns the filter for one queue or trash. See SearchQuery for `or_held`.
MessageFilter filter_in(const QueueHandle& holder, MessageFilter filter, bool or_held,
                        const LetterReaders& readers);
MessageState state_in(const QueueHandle& trash);

/// Notes in `outcome`, which must live until `done`, which of the streams hold a match. Those that
/// take too long count as unsearched. `done` runs on the first shard.
void search_streams(Core& core, std::vector<SharedQueue> streams, const MessageFilter& filter,
                    FailureOutcome& outcome, std::function<void()> done);

/// These two keep only the first few.
void add_problem(std::vector<std::string>& problems, std::string text);
inline void add_name(std::vector<std::string>& names, const QueueHandle& stream) {
  add_problem(names, stream.identity.name);
}
/// A queue that was deleted meanwhile has no matches, which is no problem.
inline bool has_failed(const std::optional<PeerError>& error) {
  return error && error->code != 404;
}

}  // namespace tarry
