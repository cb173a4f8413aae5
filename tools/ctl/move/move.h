// The parts of `tarrymqctl move_from`. "There" is the old broker, and "here" is the new one. They
// keep no state outside this broker, so a move can be interrupted at any time.
#pragma once

#include <algorithm>
#include <chrono>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "ctl/command.h"

namespace ctl {

/// The consumer tag of the move's shovels, and the start of their names.
constexpr const char* kMoveName = "tarry.move";

/// The start of the name of a queue's outbox (hand_overs.h).
constexpr std::string_view kOutbox = "amq.move-";

using QueuePlace = std::pair<std::string, std::string>;  // the vhost and the name
using Queues = std::map<QueuePlace, Json>;
using MoveClock = std::chrono::steady_clock;

/// How this broker reaches the old one.
struct OldAddress {
  std::string server, query;  // what stands before and after the vhost in a URI

  std::string uri(const std::string& vhost) const { return server + "/" + encode(vhost) + query; }
};

inline bool is_of_move(const std::string& name) {
  return name == kMoveName || name.starts_with(std::string(kMoveName) + ".");
}

/// Returns whether a queue or an exchange is one that each broker declares for itself.
inline bool is_brokers_name(const std::string& name) {
  return name.empty() || name.starts_with("amq.");
}

inline QueuePlace place_of(const Json& queue) {
  return {text_at(queue, "vhost"), text_at(queue, "name")};
}

/// Returns the queue in which a delayed exchange holds its messages.
inline QueuePlace holding_place(const Json& exchange) {
  return {text_at(exchange, "vhost"), "amq.delayed-" + text_at(exchange, "name")};
}

inline const Json& queue_at(const Queues& queues, const QueuePlace& place) {
  static const Json kMissing;
  const auto found = queues.find(place);
  return found == queues.end() ? kMissing : found->second;
}

/// Counts the messages that a shovel can take from a queue, now or once its consumers have left.
inline uint64_t length_of(const Json& queue) {
  return number_at(queue, "messages_ready") + number_at(queue, "messages_unacknowledged");
}

/// Counts all that a queue holds. Not every broker has all of that in `messages`.
inline uint64_t messages_in(const Json& queue) {
  return std::max(number_at(queue, "messages"), length_of(queue) +
                                                    number_at(queue, "messages_delayed") +
                                                    number_at(queue, "messages_dead_lettering"));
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

inline bool deletes_itself(const Json& queue) {
  return at_path(queue, "auto_delete") == true || setting_of(queue, "expires").is_number();
}

/// Returns whether the queue is its client's own, whose name no other client would declare.
inline bool is_private(const Json& queue) {
  return at_path(queue, "exclusive") == true || text_at(queue, "name").starts_with("amq.gen-");
}

/// Returns words such as "queue 'orders' in vhost '/'".
inline std::string label_of(const std::string& kind, const QueuePlace& place) {
  return kind + " '" + place.second + "' in vhost '" + place.first + "'";
}
inline std::string queue_label(const QueuePlace& place) { return label_of("queue", place); }

// RabbitMQ's statistics are up to 5 s old, and it caches them for as long again.
constexpr int kSettleMs = 30'000;

struct MoveOptions {
  std::string from, management;
  std::vector<std::string> drain, wait, leave;
  int settle_ms = kSettleMs;
  bool dry_run = false, keep_links = false, remove_links = false, accept_differences = false;

  bool leaves(const std::string& kind, const std::string& name) const {
    return std::ranges::count(leave, kind + ":" + name) > 0;
  }
};

/// Sets a move up, and watches the old broker, whose HTTP API is `api`, until nothing is left
/// there.
void run_move(Session& session, const MoveOptions& options, OldAddress old, VhostFilter vhosts,
              Target api);

}  // namespace ctl
