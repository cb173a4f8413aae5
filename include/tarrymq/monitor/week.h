#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <functional>
#include <map>
#include <mutex>
#include <set>
#include <string_view>
#include <vector>

#include "tarrymq/broker/management/records.h"
#include "tarrymq/queue/figure_table.h"

namespace tarry::monitor {

/// The stored part of the history: the main figures of queues, vhosts and the broker for a week.
/// Time is divided into slices, and a slice has a row for each thing that changed in it. So an idle
/// queue has no rows, and a save writes only the newest slice. Times are broker time. Any thread
/// may use it.
class Week {
 public:
  static constexpr uint64_t kKeptMs = uint64_t{7} * 86'400'000;
  /// These are stored in this order, and the gauges come first.
  static constexpr std::array kFigures{Figure::messages,      Figure::ready,
                                       Figure::unacked,       Figure::delayed,
                                       Figure::published,     Figure::delivered_or_got,
                                       Figure::acked,         Figure::redelivered,
                                       Figure::rejected,      Figure::retries_scheduled,
                                       Figure::dead_lettered, Figure::dropped};
  static constexpr size_t kGauges = 4;
  /// Returns the size of kFigures for a figure that is not kept.
  static constexpr size_t column_of(Figure figure) {
    return static_cast<size_t>(std::ranges::find(kFigures, figure) - kFigures.begin());
  }
  /// Returns the key of a sum, which has a name in the history. A queue's key is its id.
  static uint64_t key_of(std::string_view name);

  /// It has the gauges at the beginning of its slice, and the growth of the counters in it.
  struct Row {
    uint64_t key = 0;
    std::array<float, kFigures.size()> values{};
    std::array<float, kGauges> peaks{};

    uint64_t operator[](Figure figure) const {
      return static_cast<uint64_t>(values.at(column_of(figure)));
    }
    /// A consumer's crash leads to a retry without a rejection.
    uint64_t failed() const {
      return std::max((*this)[Figure::rejected], (*this)[Figure::retries_scheduled]);
    }
    uint64_t died() const { return (*this)[Figure::dead_lettered] + (*this)[Figure::dropped]; }
  };
  /// Returns a number for the vhost of a queue, or 0 if the queue is gone. Stored rows have none.
  using VhostOf = std::function<uint64_t(uint64_t queue)>;
  struct Slice {
    uint64_t end_ms = 0;
    bool is_partial = false;  // The least active rows have been removed.
    std::vector<Row> rows{};  // by key

    const Row* find(uint64_t key) const;
    void append(const Slice& later);
    /// Keeps the sums. Of each vhost's queues, it keeps those with failures, and then the busiest
    /// ones. It also sorts.
    void keep(size_t count, const VhostOf& vhost_of);
  };
  struct Step {
    uint64_t begin_ms = 0, end_ms = 0;
    double value = 0, peak = 0;
  };
  struct Past {
    std::vector<Step> steps;  // the newest first
    uint64_t since_ms = UINT64_MAX;
    bool is_partial = false;
  };

  /// Only add() and end_round() call `vhost_of`.
  explicit Week(VhostOf vhost_of) : vhost_of_(std::move(vhost_of)) {}

  /// Takes its own records out of `stored`. Until this call, nothing is kept.
  void open(Records& stored, uint64_t bytes_max, uint64_t now_ms);
  /// Adds the row of a thing to the present round.
  void add(const Row& row);
  void end_round(uint64_t now_ms);
  /// Adds what has to be written, or the first part of it.
  void take_changes(Records& changes);
  void forget(uint64_t key);

  Past past(uint64_t key, size_t column, uint64_t from_ms) const;

 private:
  size_t slice_rows_max() const;
  void thin(uint64_t now_ms);

  const VhostOf vhost_of_;
  mutable std::mutex mutex_;          // guards what follows
  std::map<uint64_t, Slice> slices_;  // by their beginnings
  std::set<uint64_t> changed_, stored_;
  Slice round_;
  uint64_t round_begin_ms_ = 0;
  size_t rows_max_ = 0;
};

}  // namespace tarry::monitor
