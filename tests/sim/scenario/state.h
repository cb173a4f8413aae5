#pragma once

// These types hold the model's state. They contain only four-byte fields, so that the search can
// hash their bytes. Larger values are kept once in a Catalog and named by their index.

#include "sim/scenario/history.h"

namespace tarry::scenario {

constexpr int kNever = INT_MAX;

enum class Place {
  ready,
  waiting,   // in the companion, or in the delayed exchange
  out,       // with a client
  settling,  // the client has settled it, and the queue has not heard of that yet
  leaving,   // it is about to be routed to other queues
  routed,    // its targets are chosen, and it reaches them one by one
  held,      // no target took it (retry-spec 41)
  gone,
};

/// Says why a copy moves. `refused` is a publish that reject-publish-dlx did not store, and
/// `forced` is a waiting message that the operator dead-letters.
enum class Trip { publish, dead_letter, refused, forced, release, redrive };

enum class Loss { none, stop, crash };
constexpr int kSuspectCrashes = 2;

/// These are the losses of a message since a worker last settled it (flow-spec 26).
struct Row {
  int stops = 0, crashes = 0;
  int crash = 0;        // the number of the latest
  int unsettled = 0;    // the messages of that crash that no worker has settled, with this one
  int crashes_now = 0;  // the loss that is being settled is a crash
  friend auto operator<=>(const Row&, const Row&) = default;
};

/// A copy is one message in one queue.
struct Copy {
  int queue = kUnset, life = 0;  // the life tells queues of one name apart
  // Messages that other queues send in one round have the same `order`, because they may come in
  // any order. Each gets a `rank` among them when it first shows up at the head.
  int order = 0, rank = kNever;
  int message = 0, priority = 0, since = 0;
  int era = 0;      // how many earlier TTLs its queue had when it arrived
  int lineage = 0;  // stays the same when it moves
  Place place = Place::ready;
  int counter = 0, stored_counter = 0, redelivered = 0, error = 0;
  int last_shown = 0;        // the x-delivery-count of its last delivery
  int first_counter = 0;     // with which a redrive has brought it
  int due = 0, period = 0;   // of its latest delay, which it keeps until it is settled
  int stored_due = 0;        // differs from `due` while it is postponed, and is 0 otherwise
  int admitted = 0;          // a queue that may postpone it has let it in (retry-spec 25)
  int automatic_deaths = 0;  // has a bit for each queue that it may not enter (retry-spec 31)
  int may_escape_redrive = 0;
  int stored = 0;     // a queue that stores every message has had it
  int kept = 0;       // it was already there when that began
  int taken = 0;      // it has been out since the broker started
  int delivered = 0;  // it is out, and not merely for an inspection
  int hid_count = 0;  // it went out while its queue did not count
  int was_uncounted = 0;  // its queue has not counted at some time since its last delivery
  int passed = 0;     // a redrive has read past it
  Row row;
  int leads = 0;              // it has shown itself to be the oldest of its ordered group
  int failed = 0, probe = 0;  // these have a bit for the breakers of its group and of its queue
  int is_evidence = 0;        // it has no key, and counts toward opening its queue's breaker

  std::array<int, 2> turns{};  // that it has left as the newcomer of those two breakers

  int actor = kUnset, consumer = 0;  // who holds it
  Settlement settlement;             // the tag is set while it is out
  int request = kUnset;              // the request that is working on it

  Trip trip = Trip::publish;
  int reason = 0, destination = 0;
  int kept_counter = 0;          // of a redrive that keeps the budget
  int targets = 0, reached = 0;  // these have a bit for each queue
  int departure = 0;  // its place among the moves of its queue, in a round that keeps their order
  int found_full = 0;            // a target has refused this delayed message
  int try_by = kNever;           // a held copy has to leave by then

  friend auto operator<=>(const Copy&, const Copy&) = default;
};

struct RedrivePlan {
  int step = 0;  // 0 if no redrive is running
  int matched = kUnset;
  std::array<int, kPriorities> last_order{};
  int ready = 0, not_ready = 0;  // these have a bit for each message id, as the scan found it
  friend auto operator<=>(const RedrivePlan&, const RedrivePlan&) = default;
};

/// This is the part of a queue that a restart keeps.
struct Definition {
  int queue = 0;
  int life = 0;                                     // the step that declared it, or 0
  int declaration = 0, overriding = 0, policy = 0;  // steps
  int bindings = 0;                                 // has a bit for each exchange
  RedrivePlan redrive;
  int flow = 0;                         // the step that set the flow override
  std::array<int, kKeys> exceptions{};  // steps
  int had_flow = 0, paused_until = 0;
  int earlier_ttls = 0;  // in Catalog::ttls
  int ttls_lag = 0;      // a crash has kept the last change of the TTL, but not when it came
  friend auto operator<=>(const Definition&, const Definition&) = default;
};

struct Queue {
  Definition definition;
  int rule = 0;  // the step that set the retry rule that the queue uses
  int last_use = 0;
  int active_consumer = 0;
  int abandoned_by = kUnset;  // its last consumer or its owner has left
  int companion_removed = 0;
  int redrive_left = 0, redrive_next = 0, redrive_may_end = 0;
  int redrive_refusers = 0;  // a bit for each queue that has refused a message of the redrive
  int publishes = 0;         // in this round
  int deleted = 0;           // the declaration of the queue that has ended in this round
  Counters counters;
};

/// Says whether a queue must not, may or must make a delivery.
enum class Leave { held, allowed, owed };

enum Line { kNewLine, kRetryLine };

/// A queue with flow settings has a gate for each key, and this one for itself.
constexpr int kWhole = kKeys;
constexpr int kFirstProbeMs = 100, kNewcomerTurns = 2, kBreakerFailuresMax = 3;
/// `probe_was_old` has this value if there were new messages, but their groups may have been held.
constexpr int kPerhaps = 2;

/// This is the latest crash of a queue (flow-spec 28).
struct Crash {
  int number = 0, actor = kUnset, at = 0;
  int most = 0;  // crashes in the row of one of its messages
  int to_set_aside = 0, has_failure = 0;
};

/// This is what the model knows of a connection (flow-spec 48 and 49).
struct Worker {
  int is_known = 0, may_rest = 0;
  int failures = 0;  // its streak is no longer than this
};

struct Gate {
  int rate = kUnset, sent = 0;
  int earliest = 0, latest = 0;  // between these the rate allows a full burst again
  int streak = 0;  // new messages go first (flow-spec 20)
  int failures = 0, failed_messages = 0, evidence = 0;  // of the streak, ever more narrowly
  int tolerance = 0, has_succeeded = 0;
  int has_failed = 0, may_stand_aside = 0;  // see flow-spec 23
  int opened = 0;  // 0 while the breaker is closed
  int probes = 0, probe_out = 0, probe_was_old = 0;
  int probed = 0, pause = 0;  // the pause before the next probe counts from `probed`
  int line = kUnset;          // in which the group stands, or from which the queue takes next
  int firm = 0;               // the group is known to have its place in the line
  int behind = 0;             // has a bit for each group that is known to stand before it
  int syncs_until = 0;        // a delivery may have to wait for a sync until then
  // These are for the whole queue.
  int source = kUnset, order = kNoOrder;
  int isolates = 0;
  Crash crash;
  std::array<Worker, kOperator + 1> workers{};
  Worker departed;  // stands for all connections that have ended
  // These have a bit for each group: those in `evidence`, and those of the `failed_messages`.
  int evident_groups = 0, failed_groups = 0;
  int down_before = 0;       // so many groups had open breakers when the streak began
  int groups_tolerance = 0;  // which the streaks of all groups give
  int groups = 0, groups_changed = 0;  // so many have messages, and that was not so all this round
  int keyless = 0;                     // A change of their number sets `groups_changed` too.
  int is_pollers_turn = 0;             // see flow-spec 22
  int counted = 0;      // the queue counts deliveries
  int reorders = 0;     // it has had groups, so its due retries may be in any order
  int syncs_again = 0;  // a group may need a second sync in this round, and a get waits for one
  int trimmed = 0;      // its length limit has begun to end an excess
  int sorting = 0;      // deliveries may have had to wait in this round
};

struct Consumer {
  int id = 0, queue = 0, actor = 0, priority = 0, prefetch = kNever, no_ack = 0, exclusive = 0;
  int closed = 0;     // its channel is gone, and the queue has not heard of that yet
  int delivered = 0;  // in this round
};

struct Progress {
  static constexpr int kDone = 9;
  int phase = 0, succeeded = 0, failed = 0;
  int lost_queue = 0;  // a queue that it used was deleted before the answer
  int queues = 0;      // has a bit for each queue that it used
};

/// A crash may put the copies of a lineage back to this.
struct Version {
  int lineage = 0, copies = 0;
  friend auto operator<=>(const Version&, const Version&) = default;
};

template <class T>
class Interned {
 public:
  Interned() { add(T{}); }
  int add(const T& value) {
    const auto [it, is_new] = indexes_.try_emplace(value, static_cast<int>(values_.size()));
    if (is_new) values_.push_back(&it->first);
    return it->second;
  }
  const T& operator[](int index) const { return *values_[index]; }

 private:
  std::map<T, int> indexes_;
  std::vector<const T*> values_;
};

/// All states of one search share a catalog.
struct Catalog {
  const History& history;
  Interned<Step> steps{};
  Interned<Message> messages{};
  Interned<std::vector<int>> ttls{};
  Interned<std::vector<Copy>> versions{};
  uint64_t shuffle = 0;  // if set, events are tried in an order that it decides
  bool tries_in_order = false;  // see Model::keep_order()
  bool tries_guide = false;     // see Model::follow_guide()
  size_t explained_round = SIZE_MAX;
  std::vector<std::string> expected{};  // what the model would have accepted in that round
};

}  // namespace tarry::scenario
