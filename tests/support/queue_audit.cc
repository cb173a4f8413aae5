// Linking this file makes a program audit each queue at the end of each turn. It is compiled
// without access control, so that the queue needs no code for it (docs/internals/simulation.md).
#include <cstdio>
#include <cstdlib>
#include <map>
#include <mutex>
#include <numeric>

#include "queue/awake_queue.h"

namespace tarry {
namespace {

/// A queue is audited less often in proportion to its records, or a large test would never end.
constexpr uint64_t kRecordsPerTurn = 2000;

/// What the previous audit of a queue has found, and what has happened since.
struct PastAudit {
  std::weak_ptr<QueueProfile> profile;
  std::optional<uint64_t> live;
  uint64_t turns_to_skip = 0, stored = 0;
  std::array<uint64_t, kEndCauses> ended{};      // since then
  std::array<uint64_t, kEndCauses> all_ended{};  // since the start
};

class QueueAudit {
 public:
  QueueAudit(const QueueParts& parts, PastAudit& past) : parts_(parts), past_(past) {}

  void run() {
    const auto balance = std::exchange(parts_.queue.balance, {});
    past_.stored += balance.stored;
    for (size_t i = 0; i < kEndCauses; ++i) {
      past_.ended[i] += balance.ended[i];
      past_.all_ended[i] += balance.ended[i];
    }
    if (past_.turns_to_skip > 0) return void(--past_.turns_to_skip);
    // A log drops a damaged record by itself, and its owner learns that when it reads it.
    const auto is_damaged = [](const Lane* lane) { return lane->log->damaged_count() > 0; };
    if (std::ranges::any_of(parts_.lanes.all(), is_damaged)) return;
    for (Lane* lane : parts_.lanes.all()) check_lane(*lane);
    check_owners();
    check_balance();
    past_.turns_to_skip = visited_ / kRecordsPerTurn * visited_ / kRecordsPerTurn;
  }

 private:
  void expect(uint64_t found, uint64_t expected, const char* what) const {
    if (found == expected) return;
    (void)std::fprintf(stderr, "The audit of %s failed: %s: %llu instead of %llu.\n",
                       parts_.queue.label().c_str(), what, static_cast<unsigned long long>(found),
                       static_cast<unsigned long long>(expected));
    std::abort();
  }

  void check_lane(Lane& lane) {
    std::array<uint64_t, 4> by_place{};
    std::array<uint64_t, 2> by_past{};
    const FailureLog log(*lane.log);
    for (auto segment = log.latest_segment(); segment;
         segment = segment->number() > 0 ? log.latest_segment(segment->number() - 1)
                                         : std::nullopt) {
      for (uint32_t ordinal = segment->begin(); ordinal < segment->end(); ++ordinal, ++visited_) {
        if (segment->standing(ordinal) == Standing::gone) continue;
        const auto ready = check_record(lane, {segment->number(), ordinal, 0});
        if (ready) ++by_place.at(size_t(ready->place));
        if (ready && ready->place != Place::fresh) ++by_past.at(size_t(ready->past));
      }
    }
    expect(lane.log->fresh_count(), by_place[size_t(Place::fresh)], "fresh messages");
    for (const Place place : {Place::due, Place::requeued, Place::paced})
      expect(lane.came_back().count(place), by_place.at(size_t(place)), "messages in a place");
    for (const Past past : {Past::none, Past::delivered})
      expect(lane.came_back().count(past), by_past.at(size_t(past)), "messages with a past");
    if (lane.came_back().empty()) expect(lane.ready_bytes(), lane.log->fresh_bytes(), "bytes");
    for (const SparseMap* places : {&lane.due_out_, &lane.paced_out_}) {
      places->for_each([&](uint64_t key) {
        expect(lane.log->state_of(position_of(key)) == RecordState::out, 1, "a delivery is out");
      });
    }
  }

  /// Returns the message if it is ready.
  std::optional<ReadyRun> check_record(Lane& lane, const Position& position) {
    const RecordState state = lane.log->state_of(position);
    auto ready = lane.came_back().find(position);
    const bool is_out = state == RecordState::out || state == RecordState::ended;
    ++live_;
    out_ += is_out;
    if (ready) {
      expect(state == RecordState::held, 1, "the log holds a message that came back");
    } else if (state == RecordState::fresh) {
      ready = ReadyRun{.run = {position, 1}, .place = Place::fresh};
    } else if (!is_out) {
      ++waiting_;
    }
    if (lane.is_withdrawn(position)) expect(is_out, 1, "a withdrawn message is out");
    only_withdrawn_ += lane.withdrawal_of(position) == Lane::kUnstored;
    if (state != RecordState::ended && !lane.is_withdrawn(position))
      check_member(lane, position, ready, is_out);
    return ready;
  }

  /// Reading the index from its file would change what the queue does next.
  void check_member(const Lane& lane, const Position& position,
                    const std::optional<ReadyRun>& ready, bool is_out) const {
    Groups* groups = parts_.queue.flow ? parts_.queue.flow->groups_.get() : nullptr;
    if (!groups || !groups->all_sorted() || lane.has_changes() || !groups->pages_.all_in_memory() ||
        lane.number >= groups->sorted_.size() || position >= groups->sorted_[lane.number])
      return;
    const Ref ref = groups->index_.find_member(message_id(lane.number, position));
    expect(ref != 0, 1, "the index of groups has a message");
    if (is_out) return;  // A peek or a move leaves the member as it was.
    const Member& member = groups->index_.see_member(ref);
    expect(member.state == Member::ready, ready.has_value(), "a member is ready");
    expect(member.state == Member::unacked, 0, "a member is unacknowledged");
    if (!ready || ready->place == Place::fresh) return;
    expect(member.is_new, ready->past == Past::none, "a member is new");
    expect(member.paced, ready->place == Place::paced, "a member is paced");
  }

  void check_owners() const {
    expect(parts_.waiting.count(), waiting_ + parts_.waiting.moving_.size(), "waiting messages");
    uint64_t refused = 0;  // These letters are in no log.
    for (const auto& move : parts_.dead_letters.moves_) refused += move && !move->has_source;
    expect(parts_.settlement.unacked() + parts_.retries.undecided_.size() +
               parts_.dead_letters.count() - refused + parts_.jobs.move_count() + only_withdrawn_,
           out_, "messages that are out");
  }

  void check_balance() {
    const uint64_t ended = std::accumulate(past_.ended.begin(), past_.ended.end(), uint64_t{0});
    if (past_.live) expect(live_ + ended, *past_.live + past_.stored, "held and ended messages");
    past_.live = live_;
    past_.stored = 0;
    past_.ended = {};
    // The figures also count a withdrawn message, a refused publish and a letter on its way.
    const QueueCounters& counts = parts_.queue.counts;
    expect(counts[Figure::acked] >= past_.all_ended[size_t(EndCause::acked)], 1, "acks count");
    for (const DeathReason reason : kDeathReasons) {
      const auto of = [&](figure_cells::ByReason figure) {
        return counts.cells().at(figure.index + size_t(reason));
      };
      const uint64_t counted = of(Figure::dead_lettered) + of(Figure::dropped);
      expect(counted >= past_.all_ended.at(size_t(cause_of(reason))), 1, "deaths count");
    }
  }

  const QueueParts& parts_;
  PastAudit& past_;
  uint64_t visited_ = 0, live_ = 0, out_ = 0, waiting_ = 0, only_withdrawn_ = 0;
};

void audit_one_queue(const QueueParts& parts) {
  static std::mutex mutex;
  static std::map<const QueueProfile*, PastAudit> pasts;
  const std::lock_guard lock(mutex);
  PastAudit& past = pasts[parts.queue.profile().get()];
  if (past.profile.expired()) past = {.profile = parts.queue.profile(), .live = {}};
  QueueAudit(parts, past).run();
}

[[gnu::constructor]] void install_queue_audit() { audit_queue = audit_one_queue; }

}  // namespace
}  // namespace tarry
