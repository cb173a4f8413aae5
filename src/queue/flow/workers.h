#pragma once

#include <cstdint>
#include <memory>
#include <set>
#include <string>
#include <unordered_map>

#include "queue/consumers/consumers.h"
#include "queue/core/queue_context.h"
#include "queue/flow/breaker.h"
#include "queue/flow/terms.h"

namespace tarry {

/// Rests the workers that fail what others finish (flow-spec 48 to 51). A worker is a connection.
/// Its host has a breaker too, because a worker that crashes or exits comes back as a new one.
class Workers {
 public:
  struct Party {
    Breaker breaker;
    std::string name;  // A host has those of its latest worker that has failed.
    ConnectionId connection;
    uint64_t seen_ms = 0;
    uint64_t arrivals = 0;  // at the host; a worker has their number when it was last active
    uint64_t last_failed = 0;
    uint64_t probed_in = 0;  // the review that last let one of its consumers take a probe
    uint32_t failures = 0;   // that count toward its streak
    uint32_t in_a_row = 0;   // failures of any sort
    uint32_t jobs = 0;       // those of them whose message differed from the previous one
    bool was_named = false;  // since its last success
  };
  struct Worker : Party {
    std::shared_ptr<Party> host;
    uint64_t settled_ms = 0;
    uint32_t gets = 0;  // that it holds
    bool has_succeeded = false, is_subscribed = false, is_stalled = false, polls = false;
    bool is_known_to_fail() const { return was_named || host->was_named; }
    bool rests() const { return breaker.is_open() || host->breaker.is_open(); }
  };

  Workers(const QueueContext& queue, Consumers& consumers) : queue_(queue), consumers_(consumers) {}

  /// Lets each consumer know whether it rests. Call it before each pass of deliveries.
  void prepare();
  /// Returns when prepare() has to be called next.
  uint64_t wake_ms() const { return review_ms_; }
  /// Returns false if the connection may get nothing now.
  bool note_get(ConnectionId connection, const std::string& host);
  /// A get has no consumer.
  void note_delivery(ConnectionId connection, Consumer* consumer, uint64_t message);

  Worker* find(ConnectionId connection);
  void note_successes(Worker& worker, uint64_t count);
  void note_finished(uint64_t first_message, uint32_t count) {
    const auto found = handed_on_.lower_bound(first_message);
    if (found != handed_on_.end() && *found < first_message + count) proven_ms_ = queue_.now_ms();
  }
  /// Returns true if the failure costs the job nothing.
  bool note_failure(Worker& worker, uint64_t message, const Ending& ending);
  /// Call this for each delivery that ends, unless only successes end with it.
  void note_end(Worker& worker, uint64_t message, bool by_get, const Ending& ending);
  /// The streaks stay, so the next failure of a worker may rest it again.
  void end_rests();
  bool is_any_resting() const { return review_ms_ != UINT64_MAX; }
  /// The resting workers whose fault has been shown, as "NAME on HOST".
  const std::set<std::string>& failing() const { return failing_; }

 private:
  const FlowSettings& settings() const { return *queue_.settings().flow; }
  Worker& enter(ConnectionId connection, const std::string& host, std::string_view name);
  void survey();
  void survey_unless_current();
  bool is_anybody_working(const Party* host = nullptr) const;
  bool is_outranked(const Worker& worker);
  uint64_t probe_ms(const Worker& worker) const;
  uint32_t threshold_of(const Party& party) const;
  void count_failure(Party& party, const Party& host);
  void tell(Consumer& consumer, Worker& worker);
  void review();

  const QueueContext& queue_;
  Consumers& consumers_;
  std::unordered_map<ConnectionId, Worker> workers_;
  std::unordered_map<std::string, std::shared_ptr<Party>> hosts_;
  Worker* found_ = nullptr;  // by the latest find()
  std::set<std::string> failing_;
  std::set<uint64_t> handed_on_;  // the latest messages that resting workers have failed
  uint64_t proven_ms_ = 0;        // when one of them last succeeded
  uint64_t entered_ = 0;  // the serial of the latest consumer that is known
  size_t survey_at_ = 0, surveyed_consumers_ = 0;
  uint64_t surveyed_ms_ = 0, lost_ms_ = 0;  // The second is for workers that do not rest.
  Breaker usual_;  // It never opens, and learns from the streaks of all workers.
  uint64_t review_ms_ = UINT64_MAX, reviews_ = 0;  // Nobody rests while no review is due.
};

}  // namespace tarry
