#pragma once

#include <algorithm>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <tuple>
#include <vector>

#include "sim/mix/moment.h"
#include "sim/mix/plan.h"
#include "sim/sim_report.h"
#include "tarrymq/queue/failures.h"
#include "tarrymq/queue/queue_figures.h"
#include "tarrymq/runtime/clock.h"

namespace tarry::sim::mix {

struct Message {
  uint64_t number = 0, key = 0, publisher = 0, due_ms = 0, padding = 0;
  std::optional<size_t> queue;  // It goes to the stream otherwise.
  bool persistent = true, through_wait_queue = false;
  JobIdValues ids{};
  std::string body() const {
    return std::to_string(number) + " " +
           std::string(padding, static_cast<char>('a' + number % 26));
  }
};

/// A queue's index and a message's number. The queue's wait queue, dead letters and trash together
/// have at most one copy of a message.
using CopyId = std::pair<size_t, uint64_t>;
CopyId copy_of(const FoundMessage& found);
/// A list calls a letter from the wait queue dead, whether it is ready or with a worker.
MessageState state_of(const FoundMessage& found);

struct Delivery {
  CopyId id;
  uint64_t worker = 0, tag = 0, at_ms = 0, count = 0;
  std::optional<uint64_t> offset;
  bool has_died = false;
  uint64_t round = 0;
  friend bool operator==(const Delivery&, const Delivery&) = default;
};

enum class Reply : uint8_t { ack, requeue, reject, snooze };
/// A request that has failed on a bad disk may have had a part of its effect.
enum class Answer : uint8_t { confirmed, refused, rolled_back, failed };

/// What the ledger cannot know about a queue from some event until the next rest.
enum class Doubt : uint8_t { presence, delays, due_times, flow, deaths, redrives };

/// Knows of each copy whether it must, may or must not exist, and who holds it. It reports what
/// contradicts that, and healthy messages that are not delivered.
class Ledger {
 public:
  Ledger(const Plan& plan, const Clock& clock, Report& report)
      : plan_(plan),
        clock_(clock),
        report_(report),
        departures_(plan.queues.size()),
        id_settings_(plan.queues.size()) {}
  uint64_t now_ms() const { return clock_.wall_now().floor_ms(); }
  const std::vector<Message>& messages() const { return messages_; }
  /// Returns the numbers of the messages that the stream's reader has seen, by their offsets.
  const std::map<uint64_t, uint64_t>& stream() const { return stream_; }

  void published(const Message& message);
  void answered(uint64_t number, Answer answer);
  void read_from_stream(uint64_t offset, uint64_t number);
  void delivered(const Delivery& delivery, bool worker_hangs);
  void settled(const Delivery& delivery, Reply reply, uint64_t snooze_ms);
  void worker_came(size_t queue, uint64_t worker) { workers_[queue].insert(worker); }
  void worker_left(size_t queue, uint64_t worker);

  /// A publish or a replay may make this copy, and promised() says that it has.
  void expect(const CopyId& id);
  void promised(const CopyId& id);
  void trimmed(uint64_t offset);
  void doubt(Doubt what, size_t queue, std::optional<uint64_t> key = {}) {
    doubts_.emplace(what, queue, key);
  }
  /// A purge or a deletion sends messages to the trash, and a redrive brings them back unmarked.
  void discarding(size_t queue);
  void restoring(size_t queue);
  /// A full disk closes the trash.
  void set_disk_trouble(bool trouble);
  void broker_ended();
  void lost_power();
  /// The broker has had nothing to do for long enough to store everything.
  void stored();
  /// Nothing is under way that has caused a doubt, except perhaps redrives.
  void end_doubts(bool redrives_run);

  // -- Progress and the census (ledger_census.cc)

  /// From now on, a worker of each queue takes all that it can get.
  void begin_watch() {
    ++watches_;
    watch_began_ms_ = progress_ms_ = now_ms();
  }
  /// Returns when a delivery last brought the broker closer to the healthy messages.
  uint64_t progress_ms() const { return progress_ms_; }
  bool may_be_owed_something() const;
  /// Compares all that the broker lists with the ledger, at the end of a watch.
  void check_census(const std::vector<FoundMessage>& listed);

  // -- Job ids (ledger_jobs.cc)

  uint64_t round() const { return rounds_; }
  void round_ended() { ++rounds_; }
  /// No request of a client is under way. A rest does not prove that, because a publish can wait
  /// for the workers (retry-spec 53).
  void end_requests();
  /// The alarm may end windows early (job-spec 20).
  void disk_alarm() { alarms_.insert(moment()); }
  /// The operator asks for the id settings in the plan, and later has the answer.
  void ids_requested(size_t queue);
  void ids_in_effect(size_t queue);
  /// Returns the cancel's number.
  uint64_t cancel_sent(size_t queue, uint64_t job, uint64_t client);
  bool may_refuse_cancel(uint64_t number) const;
  /// `returned` is set if the cancel was mandatory.
  void cancel_answered(uint64_t number, Answer answer, std::optional<bool> returned);
  /// Returns true if a retry may leave this failed copy where it is (job-spec 28).
  bool may_be_superseded(const CopyId& id) const;
  /// Takes the duplicates out of a census, and looks for those that must be among them.
  void check_duplicates(std::vector<FoundMessage>& listed);
  bool has_had_disk_trouble() const { return has_had_disk_trouble_; }
  /// Compares a queue's figures with the census that has just been checked.
  void check_counts(size_t queue, const std::vector<FoundMessage>& listed,
                    const QueueNumbers& numbers);

 private:
  /// What comes from a wait queue or a replay is moved, and displaces nothing (job-spec 15).
  enum class Way : uint8_t { direct, fed, moved };
  /// The first arrival of a copy in its queue, or a cancel.
  struct Request {
    size_t queue = 0;
    uint64_t client = 0;
    JobIdValues ids{};
    Period period{};
    Way way = Way::direct;
    bool cancels = false, persistent = true, confirmed = false, refused = false, failed = false;

    bool outranks(const Request& other) const { return persistent || !other.persistent; }
    bool shares_id(const Request& other, const IdPlan& plan) const {
      const auto source = static_cast<size_t>(plan.source);
      return queue == other.queue && ids.at(source) != 0 && ids.at(source) == other.ids.at(source);
    }
  };
  enum class State : uint8_t { expected, present, unknown, gone };
  struct Copy {
    State state = State::expected;
    bool durable = false;  // A crash does not change the state.
    bool arrived = false;  // It cannot be only in the stream.
    bool stored_in_queue = false, may_be_late = false;
    uint64_t changed_ms = 0, delivered_ms = 0, not_before_ms = 0, due_ms = 0;
    uint64_t attempts = 0, departures_before = 0, watch = 0, count = 0;
    std::optional<Delivery> held;

    Request arrival;
    Moment redriven, ended = kNotYet, withdrawn = kNotYet;
    /// When a census last listed it as failed, and when it was surely superseded (job-spec 28).
    std::optional<Moment> given_up, superseded;
    std::optional<uint64_t> seen_in_life;
    uint64_t live_round = 0;
    /// The first acknowledgement that may have been late. It ends the copy, unless that has died.
    std::optional<Moment> acked_late;
    bool rejected = false;            // by a worker, or perhaps by the operator
    bool withdrawn_for_good = false;  // It cannot have died first.
    bool accounted = false;           // It has been listed, or may have been stored and have ended.
    bool displaced = false;           // Only its id explains that it is missing.
  };
  struct CopyRange {
    std::map<CopyId, Copy>::const_iterator first, last;
    auto begin() const { return first; }
    auto end() const { return last; }
  };
  using Places = std::map<CopyId, const FoundMessage*>;

  const Message& message_of(const CopyId& id) const { return messages_.at(id.second); }
  CopyRange copies_of(size_t queue) const {
    return {copies_.lower_bound({queue, 0}), copies_.lower_bound({queue + 1, 0})};
  }
  void change(Copy& copy, State state) const;
  bool doubts(Doubt what, const CopyId& id) const;
  bool may_be_overdue(const Delivery& delivery) const;
  bool may_blame_worker(const Delivery& delivery) const;
  void check_flow(const Delivery& delivery);
  bool is_healthy(const CopyId& id, const Copy& copy) const;
  bool is_queued(const CopyId& id, const FoundMessage& found) const;
  bool is_set_aside(const CopyId& id, const FoundMessage* found) const;
  void note_listed(const CopyId& id, const FoundMessage& found);
  void check_progress(const Places& places);
  void fault(const CopyId& id, const std::string& text);

  Moment moment();
  void end(Period& period) { period.until = std::min(period.until, moment()); }
  template <class Test>
  bool any_setting(size_t queue, const Period& period, Test test) const;
  IdPlan sure_setting(size_t queue, const Period& period) const;
  bool precedes(const Request& a, const Request& b) const;
  bool may_have_met_policy(const Copy& copy) const;
  bool may_have_died(const Copy& copy) const;
  Moment redriven_until(const Copy& copy) const;
  /// A transient message comes back from the trash as a persistent one.
  bool may_be_persistent(const Copy& copy) const {
    return copy.arrival.persistent || copy.arrival.period.from < redriven_until(copy);
  }
  bool came_before(const Copy& copy, const Request& request) const;
  /// A request meets the copies that are live when it reaches the queue.
  bool may_meet(const Request& request, const Copy& copy) const;
  bool must_meet(const Request& request, const CopyId& id) const;
  bool may_aim_at(const Request& request, const Copy& copy) const;
  bool may_withdraw(const Request& request, const Copy& copy) const;
  bool may_be_duplicate(const Copy& copy, const Copy& first) const;
  bool may_be_cancelled(const Copy& copy) const;
  /// A copy is displaced if it is replaced, cancelled or dropped as a duplicate.
  bool may_be_displaced(const Copy& copy) const;
  void account_for_withdrawals();
  bool is_excused(const Copy& copy, bool also_as_duplicate) const;
  void withdraw(const Request& request, const IdPlan& ids);
  void publish_answered(const CopyId& id, Answer answer);
  void check_return(const Request& cancel, const IdPlan& ids, bool returned);
  void seen_live(const CopyId& id, uint64_t round);
  void seen_stored(const CopyId& id);
  bool was_taken(const Copy& copy) const;
  void check_pairs(size_t queue, const Places& places);

  const Plan& plan_;
  const Clock& clock_;
  Report& report_;
  std::vector<Message> messages_;
  std::map<CopyId, Copy> copies_;
  std::map<uint64_t, uint64_t> stream_, offsets_;
  std::set<uint64_t> unread_;
  std::vector<uint64_t> departures_;  // Each may have returned deliveries that nobody has seen.
  /// The workers that have connected since the start, by their queues.
  std::map<size_t, std::set<uint64_t>> workers_;
  std::set<std::tuple<Doubt, size_t, std::optional<uint64_t>>> doubts_;
  /// The last delivery of an ordered group, by its queue, key and publisher.
  std::map<std::tuple<size_t, uint64_t, uint64_t>, uint64_t> positions_;
  uint64_t watches_ = 0, watch_began_ms_ = 0, progress_ms_ = 0;
  uint64_t hung_ms_ = 0;  // the last delivery to a worker that hangs
  uint64_t ticks_ = 0, rounds_ = 0, life_ = 0;
  std::vector<std::vector<std::pair<Period, IdPlan>>> id_settings_;  // of each queue
  std::vector<Request> cancels_;
  std::set<Moment> alarms_;
  std::set<size_t> discarding_;  // since the last rest
  bool disk_trouble_ = false, has_had_disk_trouble_ = false;
  std::set<CopyId> owed_duplicates_;  // They were confirmed, and must be in the trash.
};

}  // namespace tarry::sim::mix
