#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <tuple>
#include <vector>

#include "sim/mix/plan.h"
#include "sim/sim_report.h"
#include "tarrymq/queue/failures.h"
#include "tarrymq/runtime/clock.h"

namespace tarry::sim::mix {

struct Message {
  uint64_t number = 0, key = 0, publisher = 0, due_ms = 0, padding = 0;
  std::optional<size_t> queue;  // It goes to the stream otherwise.
  bool persistent = true;
  std::string body() const {
    return std::to_string(number) + " " +
           std::string(padding, static_cast<char>('a' + number % 26));
  }
};

/// A queue's index and a message's number. The queue's wait queue, dead letters and trash together
/// have at most one copy of a message.
using CopyId = std::pair<size_t, uint64_t>;
CopyId copy_of(const FoundMessage& found);

struct Delivery {
  CopyId id;
  uint64_t worker = 0, tag = 0, at_ms = 0, count = 0;
  std::optional<uint64_t> offset;
  bool has_died = false;
  friend bool operator==(const Delivery&, const Delivery&) = default;
};

enum class Reply : uint8_t { ack, requeue, reject, snooze };

/// What the ledger cannot know about a queue from some event until the next rest.
enum class Doubt : uint8_t { presence, delays, due_times, flow };

/// Knows of each copy whether it must, may or must not exist, and who holds it. It reports what
/// contradicts that, and healthy messages that are not delivered.
class Ledger {
 public:
  Ledger(const Plan& plan, const Clock& clock, Report& report)
      : plan_(plan), clock_(clock), report_(report), departures_(plan.queues.size()) {}
  uint64_t now_ms() const { return clock_.wall_now().floor_ms(); }
  const std::vector<Message>& messages() const { return messages_; }
  /// Returns the numbers of the messages that the stream's reader has seen, by their offsets.
  const std::map<uint64_t, uint64_t>& stream() const { return stream_; }

  void published(const Message& message);
  void confirmed(uint64_t number);
  void read_from_stream(uint64_t offset, uint64_t number);
  void delivered(const Delivery& delivery, bool worker_hangs);
  void settled(const Delivery& delivery, Reply reply, uint64_t snooze_ms);
  void worker_left(size_t queue, uint64_t worker);

  /// A publish or a replay may make this copy, and promised() says that it has.
  void expect(const CopyId& id);
  void promised(const CopyId& id);
  void trimmed(uint64_t offset);
  void doubt(Doubt what, size_t queue, std::optional<uint64_t> key = {}) {
    doubts_.emplace(what, queue, key);
  }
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

 private:
  enum class State : uint8_t { expected, present, unknown, gone };
  struct Copy {
    State state = State::expected;
    bool durable = false;  // A crash does not change the state.
    bool arrived = false;  // It cannot be only in the stream.
    bool stored_in_queue = false, may_be_late = false;
    uint64_t changed_ms = 0, delivered_ms = 0, not_before_ms = 0, due_ms = 0;
    uint64_t attempts = 0, departures_before = 0, watch = 0, count = 0;
    std::optional<Delivery> held;
  };
  using Places = std::map<CopyId, const FoundMessage*>;

  const Message& message_of(const CopyId& id) const { return messages_.at(id.second); }
  void change(Copy& copy, State state) const;
  bool doubts(Doubt what, const CopyId& id) const;
  bool may_be_overdue(const Delivery& delivery) const;
  void check_flow(const Delivery& delivery);
  bool is_healthy(const CopyId& id, const Copy& copy) const;
  void check_progress(const Places& places);
  void fault(const CopyId& id, const std::string& text);

  const Plan& plan_;
  const Clock& clock_;
  Report& report_;
  std::vector<Message> messages_;
  std::map<CopyId, Copy> copies_;
  std::map<uint64_t, uint64_t> stream_, offsets_;
  std::set<uint64_t> unread_;
  std::vector<uint64_t> departures_;  // Each may have returned deliveries that nobody has seen.
  std::set<std::tuple<Doubt, size_t, std::optional<uint64_t>>> doubts_;
  /// The last delivery of an ordered group, by its queue, key and publisher.
  std::map<std::tuple<size_t, uint64_t, uint64_t>, uint64_t> positions_;
  uint64_t watches_ = 0, watch_began_ms_ = 0, progress_ms_ = 0;
  uint64_t hung_ms_ = 0;  // the last delivery to a worker that hangs
};

}  // namespace tarry::sim::mix
