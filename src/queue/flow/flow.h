#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "queue/core/lazy_timer.h"
#include "queue/flow/crashes.h"
#include "queue/flow/groups.h"
#include "queue/flow/workers.h"

namespace tarry {

/// Decides whether a queue with flow settings delivers, and which message
/// (docs/internals/flow-specification.md). It owns the pause, the rate and the breaker of the
/// queue, its groups, workers and crashes. It moves no message and stores nothing.
///
/// It exists while QueueSettings::flow is set. Other parts reach it through QueueContext::flow.
class Flow {
 public:
  /// This may run on any thread. The first turn or configure() does the rest.
  Flow(QueueContext& queue, Lanes& lanes, WorkShare& work, Consumers& consumers);
  ~Flow();
  Flow(const Flow&) = delete;
  Flow& operator=(const Flow&) = delete;

  const FlowSettings& settings() const { return *queue_.settings().flow; }
  bool has_groups() const { return settings().group_by.has_value(); }
  /// Returns true if the groups decide what goes next. Kinds do only while one may be held back.
  bool goes_by_groups() const {
    return has_groups() && (settings().takes_turns || breaker_.is_open() ||
                            (groups_ && groups_->turns().may_hold_some()));
  }
  /// Returns true while any breaker is open.
  bool probes() const {
    return breaker_.is_open() || (groups_ && groups_->turns().counts().breakers_open > 0);
  }
  /// Returns true if a consumer with room takes whatever is published now.
  bool lets_all_pass() const { return !goes_by_groups() && restricts_nothing(); }
  /// Returns true if nothing but the turns of groups, if there are any, decides what goes next.
  bool is_calm() const { return restricts_nothing() && !seeks_evidence_; }

  /// Call this when the queue's settings have changed.
  void configure();
  void close_breakers();
  void forget_last_error() { last_error_.clear(); }
  /// Call this after the lanes have been purged.
  void purge();

  // -- The turn

  /// Brings the groups up to date. Call it before each pass of deliveries.
  void prepare();
  /// Returns true if some connection could get a message now.
  bool may_deliver() const;
  /// Feeds, federation links and the figures all go by this.
  Deliverable deliverable() const;
  /// Returns its number at end_turn(), with the `outside` messages if they could follow at once.
  /// A rate with room counts with a second's worth, or a scaler would never add a worker for it.
  uint64_t deliverable_with(uint64_t outside) const;
  /// Finds the next message. After Fetch::pending, a turn follows.
  Fetch next(Pick& pick, bool by_get = false);
  void note_handed_out(const Pick& pick);
  /// Returns false while this worker rests. The HTTP API has no host, and is no worker.
  bool may_get(ConnectionId connection, const std::string& host) {
    return !judges_workers() || host.empty() || workers_.note_get(connection, host);
  }
  void note_got(const Pick& pick, ConnectionId connection);
  /// A resting consumer has taken the last delivery of its batch.
  void note_probe_of(Consumer& consumer);
  /// A calm queue may deliver without next() and note_handed_out(), and then calls this.
  void note_calm_deliveries(std::span<const Delivery> deliveries);
  /// Reading a scratch page may wait for the disk, so a pass ends after some.
  bool has_read_enough() const {
    constexpr uint64_t kLoadsPerPass = 256;
    return pages_.loads() > loads_before_pass_ + kLoadsPerPass;
  }
  /// Returns true if nothing can go yet, but sorting or a sync is worth waiting for. A turn then
  /// follows. `ticket` and `syncs` are 0 at first and belong to the one who waits.
  bool delivers_soon(Ticket& ticket, uint8_t& syncs) const;
  /// Call this before note_settled() for runs that a connection has lost.
  void begin_loss(std::span<const SettleRun> runs, bool is_orderly);
  Return note_settled(uint8_t lane, const Position& position, ConsumerId consumer, Ending ending,
                      std::string_view error = {});
  /// This is note_settled() for acknowledgements.
  void note_successes(std::span<const SettleRun> runs);
  /// The message has succeeded in a delivery that has ended before (job-spec 24).
  void note_late_success(uint64_t message);
  void note_halt(std::string_view key);
  /// The queue is starved, but has no room for more from its stream.
  void note_stopped_feed();
  /// Sets the timer and the figures. `messages` are ready, unacknowledged or waiting.
  /// The `planned` ones among them keep no breaker open.
  void end_turn(uint64_t messages, uint64_t planned);

  // -- For operators

  FlowLook look() const;
  /// The queue must have groups. Only their index knows a key that is in the file of a body.
  std::string key_of(uint64_t message, const RecordView& record);
  /// Returns since when the queue's breaker has been open, or else that of some group, or 0.
  uint64_t breakers_since_ms() const;
  /// Passes the groups to `use`. Returns false if there are none, or if their index had to start
  /// over, which index_number() then shows.
  template <class Use>
  bool with_groups(const Use& use) {
    if (!groups_) return false;
    try {
      use(*groups_);
      pages_.trim();
      return true;
    } catch (const ScratchPages::Lost& lost) {
      lose_index(lost.why);
      return false;
    }
  }
  uint64_t index_number() const { return index_number_; }
  /// Brings the index and the crashes in step with the logs. Returns false if they were.
  bool follow_changes();

 private:
  bool paused() const { return queue_.now_ms() < settings().paused_until_ms; }
  bool restricts_nothing() const { return !paused() && !settings().rate && !breaker_.is_open(); }
  bool judges_workers() const {
    return settings().breaker_failures > 0 || settings().isolate_suspects;
  }
  uint64_t rate_wait_ms() const {
    return settings().rate ? bucket_.wait_until_ms(*settings().rate, queue_.time()) : 0;
  }
  Groups* deciding_groups() const { return goes_by_groups() ? groups_.get() : nullptr; }
  uint64_t held_until_ms(bool by_get = false) const;
  uint64_t probe_wait_ms() const {
    return breaker_.wait_until_ms(settings(), queue_.now_ms(), best_probe());
  }
  Breaker::Candidate best_probe() const;
  bool has_new_probe() const;
  void find_newcomer();
  Workers::Worker* holder_of(ConsumerId consumer, uint8_t lane, const Position& position);
  bool blames(Workers::Worker& worker, uint64_t message, const Ending& ending);
  bool weigh(uint64_t message, const Ending& ending, std::string_view error);
  void open_breaker();
  void close_breaker(uint64_t successes = 0);
  void configure_lanes();
  void start_index();
  void lose_index(const std::string& why);
  /// `brief` is for those who may not read the queue, if the text has a key or an error.
  void warn(const std::string& text, const std::string& brief = "");

  QueueContext& queue_;
  Lanes& lanes_;
  WorkShare& work_;
  Consumers& consumers_;
  ScratchPages& pages_;

  std::shared_ptr<const FlowSettings> configured_;
  RateBucket bucket_, trials_;  // The second is for untried groups under the open breaker.
  Breaker breaker_;
  std::vector<uint64_t> streak_;  // the groups and keyless messages that count toward opening
  std::vector<uint64_t> failed_;  // its first messages, whatever their groups and their pasts
  uint64_t in_a_row_ = 0;         // its failures
  bool has_succeeded_ = false;    // since the breaker was last open
  bool seeks_evidence_ = false;   // New messages go first (flow-spec 20).
  ConnectionId only_failer_;      // in that streak, if the next is set
  std::weak_ptr<Workers::Party> only_host_;
  uint64_t down_before_ = 0;      // the groups whose breakers were open when it began
  bool is_pollers_turn_ = false;  // The latest probe went to a subscriber.
  bool groups_have_newcomer_ = false;
  std::string last_error_;
  Crashes crashes_{queue_};
  Workers workers_{queue_, consumers_};
  std::unique_ptr<Groups> groups_;
  uint64_t index_number_ = 0;
  uint64_t loads_before_pass_ = 0;
  uint64_t deliverable_ = 0;
  uint64_t next_warning_ms_ = 0, next_feed_warning_ms_ = 0;
  LazyTimer timer_;
};

}  // namespace tarry
