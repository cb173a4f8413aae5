#pragma once

// A history holds all that clients and the operator sent and saw. The model gets nothing else.
// Times are milliseconds since the scenario began.

#include <climits>
#include <compare>
#include <deque>
#include <map>
#include <optional>
#include <set>

#include "sim/scenario/scenario.h"

namespace tarry::scenario {

/// The broker stores within this time what nobody waits for, such as an acknowledgement.
constexpr int kLazyWriteMs = 300;

/// This is one entry of x-death.
struct Death {
  int queue = 0, reason = 0, count = 1;
  std::string route;
  int original_ttl = kUnset;
  friend auto operator<=>(const Death&, const Death&) = default;
};

struct Message {
  int id = 0, bytes = 0, priority = 0;
  bool persistent = true;
  std::string route;  // "exchange/key"
  int ttl = kUnset;
  int delay = 0, delivery_count = 0, error = 0, key = 0;  // 0 stands for a missing header
  std::vector<Death> deaths;
  friend auto operator<=>(const Message&, const Message&) = default;
};

struct Received {
  Message message;
  bool redelivered = false;
  int tag = 0;
  int remaining = kUnset;  // only a get says how many messages are left
  friend bool operator==(const Received&, const Received&) = default;
};

struct Publish {
  Message message;
  int destination = 0;
};

struct Settlement {
  int tag = 0;
  Verdict verdict = Verdict::ack;
  int delay = kUnset, error = 0;
  int orderly = 0;  // the client has asked for the close
  friend auto operator<=>(const Settlement&, const Settlement&) = default;
};

/// A halted message has this as its due time.
constexpr int kHalted = INT_MAX - 1;

struct Waiting {
  int until = 0, id = 0, counter = 0, error = 0;
  friend auto operator<=>(const Waiting&, const Waiting&) = default;
};

struct Request {
  Step step;
  uint64_t after = 0;  // has a bit for each request of the round that was answered before this one
  int consumer = 0;
  bool by_error = false;  // the broker has closed the channel
  // In a transaction these take effect only when the commit repeats them.
  std::vector<Publish> publishes;
  std::vector<Settlement> settlements;

  /// This is "ok" followed by the counts of the reply, "nack", or an error code.
  std::optional<std::string> answer;
  std::vector<Received> got;
  std::vector<Waiting> listed;
};

struct FlowGauges {
  int groups = 0, halted = 0, group_breakers = 0, breaker = 0, paused = 0, suspects = 0;
  int unsorted = 0, resting = 0;
  friend bool operator==(const FlowGauges&, const FlowGauges&) = default;
};

struct Gauges {
  int exists = 0, ready = 0, unacked = 0, delayed = 0, dead_lettering = 0, consumers = 0;
  int next_due = 0, redriving = 0;
  int retries = 0, companion = 0, rule = kUnset;
  FlowGauges flow{};
  friend bool operator==(const Gauges&, const Gauges&) = default;
};

/// These count within one round.
struct Counters {
  int scheduled = 0, redelivered = 0, postponed = 0, free_returns = 0;
  std::array<int, kReasons> dead_lettered{}, dropped{};
  friend bool operator==(const Counters&, const Counters&) = default;
};

/// A round is what happens at one instant, until the broker is at rest or its process ends.
struct Round {
  int now = 0;
  bool starts_broker = false;
  std::deque<Request> requests;
  std::map<int, std::vector<Received>> deliveries;  // by consumer
  std::set<int> returned;                           // ids that came back with basic.return
  std::optional<Step> ending;                       // a stop or a crash

  // These are read at rest.
  std::array<Gauges, kQueues + 1> gauges;
  std::array<Counters, kQueues + 1> counters;
  std::set<int> consumers;  // those that their clients believe to be running
  std::array<std::vector<Received>, kQueues> contents;  // empty without add_contents()

  bool crashes() const { return ending && ending->crashes(); }
  /// Adds a request that is sent now.
  Request& add(const Step& step);
};

struct History {
  std::deque<Round> rounds;
  std::string fault;  // names what is wrong in any model, such as a missing or second answer
};

std::string ok(uint64_t count);
std::string ok(uint64_t first, uint64_t second);
std::string describe(const Received& received);
std::string describe(const std::vector<Waiting>& listed);
std::string describe(const Gauges& gauges, const Counters& counters);
/// Describes the first `rounds` rounds.
std::string describe(const History& history, size_t rounds);

}  // namespace tarry::scenario
