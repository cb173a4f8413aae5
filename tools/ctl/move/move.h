// The parts of `tarrymqctl move_from`. "There" is the old broker, which they only read, and "here"
// is the new one. They keep no state outside this broker, so a move can be interrupted at any time.
#pragma once

#include <chrono>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "ctl/command.h"

namespace ctl {

/// The name of the upstream, and the start of the names of the policies, shovels and consumers.
constexpr const char* kMoveName = "tarry.move";

using QueuePlace = std::pair<std::string, std::string>;  // the vhost and the name
using Queues = std::map<QueuePlace, Json>;

/// How this broker reaches the old one.
struct OldAddress {
  std::string server, query;  // what stands before and after the vhost in a URI

  std::string uri(const std::string& vhost) const { return server + "/" + encode(vhost) + query; }
};

inline bool is_of_move(const std::string& name) {
  return name == kMoveName || name.starts_with(std::string(kMoveName) + ".");
}

inline QueuePlace place_of(const Json& queue) {
  return {text_at(queue, "vhost"), text_at(queue, "name")};
}

/// Counts all that a queue holds. Its length leaves out retries and dead letters on their way.
inline uint64_t messages_in(const Json& queue) {
  return number_at(queue, "messages") + number_at(queue, "messages_delayed") +
         number_at(queue, "messages_dead_lettering") + number_at(queue, "messages_dlx");
}

/// Returns what a queue's argument x-KEY or else its policy sets, or null.
inline Json setting_of(const Json& queue, const std::string& key) {
  const Json argument = at_path(queue, "arguments.x-" + key);
  const Json policy = at_path(queue, "effective_policy_definition." + key);
  // A delivery limit of -1 is none.
  if (argument.is_number() && policy.is_number())
    return argument < 0 || policy < 0 ? std::max(argument, policy) : std::min(argument, policy);
  return argument.is_null() ? policy : argument;
}

/// Returns the part of the old broker's definitions that is to be imported here, and adds a remark
/// for what it leaves out.
Json definitions_to_copy(const Json& there, const Json& here, const VhostFilter& vhosts,
                         std::vector<std::string>& remarks);

/// Federates the queues of these vhosts that are not `held`, and changes only what is not so yet.
void set_up_links(Client& here, const OldAddress& old, const std::set<std::string>& vhosts,
                  const std::set<QueuePlace>& held);
/// Starts a shovel that moves what these queues hold there, and then deletes itself.
void start_shovels(Client& here, const OldAddress& old, const std::vector<QueuePlace>& queues);
/// Returns the name of that shovel.
std::string shovel_name(const std::string& queue);
/// Removes all that the functions above have set up.
void remove_links(Client& here, const VhostFilter& vhosts);

/// Tells wait queues from work queues whose worker is away. Both have no consumer, and their
/// messages expire into an exchange.
class WaitQueues {
 public:
  /// `consumed` are the queues that have had a consumer. It and `queues` outlive this object.
  WaitQueues(const Json& definitions, const Queues& queues, const std::set<QueuePlace>& consumed);

  /// Returns whether the queue is a wait queue with a TTL.
  bool waits_by_ttl(const Json& queue) const;
  /// Returns the expiration of the next message if the queue is a wait queue by that. No figure
  /// shows it, so this fetches the message and gives it back.
  std::optional<uint64_t> wait_of_next_message(Client& there, const Json& queue) const;
  /// Returns whether the queue is a wait queue if its messages have a usual expiration.
  bool may_wait(const Json& queue) const;
  /// Returns commands that give retries to the queues into which wait queues lead.
  std::vector<std::string> retry_proposals() const;

 private:
  std::set<std::string> targets(const Json& queue) const;
  /// These two return the delay below which the queue is taken for a wait queue.
  uint64_t wait_limit_ms(const Json& queue) const;
  uint64_t wait_limit_ms(const Json& queue, const Json& target) const;

  const Queues& queues_;
  const std::set<QueuePlace>& consumed_;
  std::map<QueuePlace, std::string> types_;          // of the exchanges
  std::map<QueuePlace, Json::array_t> from_, into_;  // the bindings to queues
};

/// Counts for each queue what a move has found, has moved and leaves behind.
class Balance {
 public:
  /// The old broker's statistics are at most `lag` old.
  explicit Balance(std::chrono::milliseconds lag) : lag_(lag) {}
  /// `moved` is the count of the queue's federation link, if it has one. A new link begins at 0.
  void note_moved(const QueuePlace& place, std::optional<uint64_t> moved);
  /// `why` says why these messages stay, if they do.
  void note_there(const QueuePlace& place, uint64_t messages, const std::string& why);
  Json rows() const;
  void print() const;

 private:
  struct Account {
    std::optional<uint64_t> moved_before;  // by earlier runs
    std::optional<std::chrono::steady_clock::time_point> lag_ends_at;
    uint64_t found = 0, moved = 0, count_of_links = 0, left = 0;
    bool has_link = false;
    std::string why;
  };
  std::chrono::milliseconds lag_;
  std::map<QueuePlace, Account> accounts_;
};

}  // namespace ctl
