#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "tarrymq/broker/management.h"
#include "tarrymq/queue/erasure.h"
#include "tarrymq/queue/trash.h"

namespace tarry {

/// Counts the stored messages that have failed in one queue with one cause.
struct CauseRow {
  std::string vhost, queue;
  std::string cause, example;
  std::string id;  // It is "" for the errors beyond the limit of distinct causes.
  uint64_t waiting = 0, dead = 0, dropped = 0;
  std::map<std::string, uint64_t> reasons{}, stored_in{};  // of the dead letters
  uint64_t first_ms = 0, last_ms = 0, last_dead_ms = 0;  // in broker time; 0 if unknown
  uint64_t due = 0, snoozed = 0;                         // of the waiting ones, as in CauseCount
  uint64_t breaker_since_ms = 0;                         // as in CauseCount
  uint64_t failed_waiting = 0,
           failed_due = 0;  // Neither has snoozes, and the first has no due ones.
};

struct CauseList {
  std::vector<CauseRow> rows;         // the largest first
  std::vector<std::string> problems;  // They say which queues could not be counted.
  uint64_t unreadable = 0;  // queues that were left out, because the user lacks the permission
  uint64_t unreadable_holders = 0;  // those of them that may have dead letters of any queue
  /// The snoozed messages whose delay is running, by the name of their queue. Most have no cause.
  std::map<std::string, uint64_t> snoozed{};
  std::vector<TrashFinding> trash{};  // The causes of one queue come without them.
};

/// Says where matches may be that a search has not seen.
struct Unsearched {
  uint64_t unreadable = 0;    // as in CauseList
  uint64_t exclusive = 0;     // queues
  uint64_t large_bodies = 0;  // as in Spared
  std::vector<std::string> streams{};
};

/// A page of the messages in several queues that match a filter.
struct MessagePage {
  std::vector<FoundMessage> messages;
  std::optional<MessageKey> next;  // as in SearchResult
  MatchCounts counts;
  std::vector<std::string> problems;  // They say which queues could not be searched.
  Unsearched unsearched{};
};

/// Answers to requests that have nothing to do with the trash do not mention it.
inline bool shows_dropped(const MessageFilter& filter, const MatchCounts& counts) {
  return counts.dropped > 0 || (filter.ids.empty() && filter.names(MessageState::dropped));
}

/// What an erasure has learnt of its messages. The records of their vhost must no longer tell it.
struct Erased {
  std::string vhost;
  ErasedErrors errors{};
  std::set<std::string> living_causes{};  // the ids of those that other messages still have
  std::vector<std::string> values{};      // of the filter's conditions on a message's content
  std::function<bool(std::string_view queue)> may_read{};  // It takes no lock.

  bool ends_cause(const std::string& id, std::string_view cause) const;
  /// Returns true if this term of an earlier filter tells something of the erased messages.
  bool tells(std::string_view key, std::string_view value) const;
};

/// Counts the incidents that an erasure has rewritten, and those of them that were published.
struct RewrittenIncidents {
  uint64_t count = 0, published = 0;
};

/// What an erasure needs from the monitor. Any thread may call these.
struct ErasureHelp {
  /// Runs work that looks at every queue, on a thread that is no shard.
  std::function<void(std::function<void()>)> later = [](const auto& work) { work(); };
  /// Answers once the store has been given the rewritten incidents.
  std::function<void(std::shared_ptr<const Erased>, std::function<void(RewrittenIncidents)>)>
      rewrite_incidents = [](const auto&, const auto& done) { done({}); };
};

/// Retry-spec 49 says what each action takes.
struct FailureOrder {
  WaitingAct act = WaitingAct::redeliver;
  MessageFilter filter{};
  std::optional<double> rate{};        // of all queues together
  std::optional<bool> reset_budget{};  // By default only dead letters get a new budget.
  uint32_t delay_ms = 0;
  bool dry_run = false;
  bool or_held = false;  // as in SearchQuery
  /// Limits the order to what waits in this queue. Nothing is counted first, so there is no dry
  /// run. What that queue refuses is the error of the whole order, and ids may be WaitingIds.
  std::optional<std::string> waiting_in{};
  ErasureHelp help{};
  /// The broker time that the order counts from, if that is not the present. It takes nothing that
  /// has failed or arrived since.
  std::optional<uint64_t> as_of_ms{};
  /// The order fails if more messages match, and takes no more if they come to match meanwhile.
  uint64_t limit = UINT64_MAX;
};

/// Why an action leaves a message that its filter selects.
enum class Stays : uint8_t {
  needless,     // It already is what the action would make of it. Only this one is no failure.
  wrong_state,  // The action takes none in that state.
  with_consumer,
  moving,
  halted,     // as in Spared
  duplicate,  // likewise
  delayed,    // It waits in a delayed exchange, and the filter lacks its id.
};

struct FailureOutcome {
  MatchCounts matched;                     // without those that are left
  uint64_t at_ms = 0;                      // The matches had failed before this broker time.
  uint64_t affected = 0, failed = 0;
  uint64_t started = 0;    // Redrives go on with these in the background.
  uint64_t blocked = 0;    // A dry run foresees that these matches have nowhere to go.
  bool has_grown = false;  // More match than the order's limit, so nothing was changed.
  std::string remarks{};   // of the redrives that have completed, as redrive_remarks() has them
  std::map<std::string, uint64_t> failed_in;  // the matches, by the queue in which they failed
  /// The affected and started messages by queue. A dead letter counts where it was, and where it
  /// died.
  std::map<std::string, uint64_t> queues;
  std::vector<uint64_t> redrives;
  std::vector<std::string> problems;
  std::map<std::pair<Stays, MessageState>, uint64_t> left{};
  FaultsLeft faults_left{};
  std::vector<std::string> streams{};  // They hold matches, which cannot be erased.
  Unsearched unsearched{};
  /// The dead letters that are no matches only because the filter's `queue` merely holds them.
  uint64_t left_held = 0;
  RewrittenIncidents incidents{};

  void leave(Stays why, MessageState state, uint64_t count) {
    if (count > 0) left[{why, state}] += count;
  }
};

/// Failed messages across queues (retry-spec 46 to 49). Each operation covers the queues that the
/// user may read, except for exclusive ones. The vhost "" stands for all. They look at every
/// queue's figures, so a shard should not call them.
class FailureOperations {
 public:
  virtual ~FailureOperations() = default;
  /// `stored_in` is a queue, or "" for all.
  virtual void causes(const Login& login, std::string vhost, std::string stored_in,
                      Answer<CauseList> answer) = 0;
  virtual void search(const Login& login, std::string vhost, SearchQuery query,
                      Answer<MessagePage> answer) = 0;
  /// Counts the matches, and then acts on one queue after the other. What one of them refuses is a
  /// problem in the outcome, and the others go on. It fails before any change if it would take
  /// messages in a state that the filter allows but does not name.
  virtual void act(const Login& login, std::string vhost, FailureOrder order,
                   Answer<FailureOutcome> answer) = 0;
};

}  // namespace tarry
