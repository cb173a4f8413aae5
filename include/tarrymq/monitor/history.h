#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <mutex>
#include <span>
#include <string>
#include <unordered_map>
#include <vector>

#include "tarrymq/monitor/week.h"
#include "tarrymq/runtime/clock.h"

namespace tarry::monitor {

struct HistoryThing;

/// What a reader wants of the past: one sample every `incr_s` over the last `age_s` seconds. None:
/// the rate alone.
struct HistoryRange {
  uint32_t age_s = 0, incr_s = 0;
  bool wanted() const { return age_s > 0 && incr_s > 0; }
};

/// How long a thing's past is kept: every round for ten minutes, then thinner.
enum class Keep : uint8_t {
  minutes,  // ten minutes (connections, channels)
  hour,     // and a sample a minute for an hour (queues, exchanges)
  day,      // and every ten minutes for a day (the broker, vhosts, the node)
};

/// The past of counters and gauges: what a round of sampling (every few seconds) found, and what
/// came of it. Only changes are kept, so that ten thousand idle queues cost little. Times are whole
/// rounds, so that samples line up. Any thread may use it, but only one at a time may record a
/// round.
class HistoryBook {
 public:
  static constexpr int64_t kRoundMs = 5'000;
  using Values = std::span<const int64_t>;
  using Positions = std::span<const size_t>;
  struct Round {
    int64_t label_ms = 0;  // the mark that its samples stand at
    int64_t began_ms = 0;  // when it was, which rates are reckoned from
  };
  struct Sample {
    int64_t age_ms;  // before the look
    int64_t value;
  };

  /// One thing at one look: rates from the last round that is at least a second old to the values
  /// given, and samples. It keeps the values given, and must not outlive the book.
  class View {
   public:
    /// Per second; 0 for a thing that is new. Negative for a gauge that shrinks.
    double rate(size_t i) const;
    /// Newest first: at the last round, then every `incr_s` back; what is older than the thing is
    /// its first value.
    std::vector<Sample> samples(size_t i, HistoryRange range) const;
    /// Returns how long before the look the samples in memory begin.
    int64_t age_ms() const { return now_ms_ - known_from_ms_; }
    struct Reach {
      int64_t age_ms = 0;
      bool is_partial = false;
    };
    /// Replaces the samples before age_ms() with a figure's stored past, and says how far that
    /// goes. A counter's samples are raised if need be, so that they keep growing across restarts.
    Reach add_week(Figure figure, std::vector<Sample>& samples) const;

   private:
    friend class HistoryBook;
    const HistoryBook* book_ = nullptr;
    std::shared_ptr<const HistoryThing> thing_;
    std::vector<int64_t> now_values_;
    uint64_t week_key_ = 0;
    int64_t now_ms_ = 0, known_from_ms_ = 0, broker_now_ms_ = 0;
    bool is_whole_ = false;  // The memory has all of its life.
    Round base_;
  };

  HistoryBook();
  ~HistoryBook();

  /// The week is kept in broker time, so a look at it needs this first.
  void set_broker_time(SteadyTime now, WallTime broker_now);
  /// A round: begin, record what there is, end. What was not recorded in it is forgotten.
  void begin_round(SteadyTime now);
  /// `values`: as many each time, in one order. `in_week` has the positions of Week::kFigures in
  /// them, or is empty for a thing that is not stored. It counts toward the share of `vhost`.
  void record(const std::string& thing, Values values, Keep keep, Positions in_week = {},
              std::string_view vhost = {});
  /// Queues are known by their ids, which are much quicker to look up than names.
  void record(uint64_t queue, Values values, Keep keep, Positions in_week = {},
              std::string_view vhost = {});
  void end_round();
  /// Removes the whole past of a thing, whose name another may get.
  void forget(const std::string& thing);

  View look(const std::string& thing, Values values, SteadyTime now);
  View look(uint64_t queue, Values values, SteadyTime now);
  /// Returns View::rate for one value of a queue, without making a view.
  double rate(uint64_t queue, size_t i, int64_t value, SteadyTime now) const;
  size_t size() const;
  size_t kept_changes() const;

  Week week;

 private:
  using Slot = std::shared_ptr<HistoryThing>;

  HistoryThing& thing_in(Slot& slot, Values values, int64_t at_ms) const;
  void record_in(Slot& slot, uint64_t week_key, Values values, Keep keep, Positions in_week,
                 std::string_view vhost);
  void add_to_week(const HistoryThing& thing, uint64_t key, Values values, Positions positions);
  View look_at(Slot& slot, uint64_t week_key, Values values, SteadyTime now);
  void thin();
  void thin(HistoryThing& thing, bool full, int64_t fine_ms);
  Round base_for(const HistoryThing& thing, int64_t now_ms) const;

  mutable std::mutex mutex_;  // guards what follows, and the things
  std::unordered_map<std::string, Slot> things_;
  std::unordered_map<uint64_t, Slot> queues_;
  std::deque<Round> rounds_;             // the last two
  int64_t round_ms_ = 0, began_ms_ = 0;  // of the round that is on, as in Round
  int64_t broker_ahead_ms_ = 0;          // broker time minus steady time
  uint64_t round_number_ = 0;
  size_t changes_ = 0;
};

}  // namespace tarry::monitor
