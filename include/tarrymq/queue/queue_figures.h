#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <span>
#include <string>

#include "tarrymq/queue/consumer_use.h"
#include "tarrymq/queue/death_reason.h"
#include "tarrymq/queue/figure_table.h"

// The three places in which the figures of figure_table.h are kept. A queue counts in its
// QueueCounters, publishes them to its QueueFigures once a turn, and readers copy those into
// QueueNumbers. All three number their cells in the same way.
namespace tarry {

namespace figure_cells {

inline constexpr size_t kBuckets = kHistogramBoundsMs.size() + 1;

constexpr size_t width(FigureShape shape) {
  switch (shape) {
    case FigureShape::single:
      return 1;
    case FigureShape::by_reason:
      return static_cast<size_t>(DeathReason::unused) + 1;
    case FigureShape::histogram:
      return kBuckets + 1;  // The last cell has the sum.
    case FigureShape::computed:
    case FigureShape::consumer_use:
      break;
  }
  return 0;
}

/// Most queues keep all other figures at 0, and QueueFigures then has no cells for those.
inline constexpr std::array kCommon{Figure::ready,
                                    Figure::unacked,
                                    Figure::persistent,
                                    Figure::ready_bytes,
                                    Figure::unacked_bytes,
                                    Figure::active_at_ns,
                                    Figure::consumers,
                                    Figure::consumer_left_ms,
                                    Figure::memory_bytes,
                                    Figure::disk_bytes,
                                    Figure::segments,
                                    Figure::published,
                                    Figure::confirmed,
                                    Figure::delivered,
                                    Figure::delivered_no_ack,
                                    Figure::got,
                                    Figure::got_no_ack,
                                    Figure::got_empty,
                                    Figure::acked,
                                    Figure::acked_manually,
                                    Figure::redelivered,
                                    Figure::rejected,
                                    Figure::ready_since_ms,
                                    Figure::unacked_since_ms,
                                    Figure::deliverable,
                                    Figure::work_time_ms,
                                    Figure::worked,
                                    Figure::worked_ms,
                                    Figure::busy_since_ms,
                                    Figure::longest_work_ms,
                                    Figure::failed,
                                    Figure::first_failed,
                                    Figure::buffered_since_ms,
                                    Figure::head_timestamp_s};

struct Layout {
  std::array<uint16_t, kFigureTable.size()> first{};  // Indexed by Figure.
  size_t common_begin = 0, counters = 0, common_end = 0, all = 0;

  constexpr bool is_common(size_t cell) const { return cell >= common_begin && cell < common_end; }
};

/// The counters come first, so that QueueCounters needs no cells for the other figures. The common
/// figures are in the middle, so that they are together too.
inline constexpr Layout kLayout = [] {
  Layout layout;
  const auto place = [&layout](bool counters, bool common) {
    for (const FigureRow& row : kFigureTable) {
      if ((row.kind == FigureKind::counter) != counters ||
          (std::count(kCommon.begin(), kCommon.end(), row.figure) > 0) != common)
        continue;
      layout.first[static_cast<size_t>(row.figure)] = static_cast<uint16_t>(layout.all);
      layout.all += width(row.shape);
    }
    return layout.all;
  };
  layout.common_begin = place(true, false);
  layout.counters = place(true, true);
  layout.common_end = place(false, true);
  place(false, false);
  return layout;
}();

constexpr size_t first(Figure figure) { return kLayout.first[static_cast<size_t>(figure)]; }

/// Has no definition. A compiler error that names it means that the figure's row has another kind
/// or shape than the function expects.
void figure_does_not_fit_this_function();

/// Converts a constant Figure into its first cell at compile time, so that counting is one add.
template <FigureShape Shape, bool IsCounter>
struct Of {
  consteval Of(Figure figure) : index(first(figure)) {
    const FigureRow& row = row_of(figure);
    if (row.shape != Shape || (row.kind == FigureKind::counter) != IsCounter)
      figure_does_not_fit_this_function();
  }
  size_t index;
};
using Counter = Of<FigureShape::single, true>;
using ByReason = Of<FigureShape::by_reason, true>;
using Histogram = Of<FigureShape::histogram, true>;
using Level = Of<FigureShape::single, false>;  // A gauge or a time.

}  // namespace figure_cells

/// A queue's own counters. Only its shard uses them, so they need not be atomic.
class QueueCounters {
 public:
  using Cells = std::array<uint64_t, figure_cells::kLayout.counters>;

  explicit QueueCounters(const Cells& cells = {}) : cells_(cells) {}

  void add(figure_cells::Counter figure, uint64_t count = 1) { cells_[figure.index] += count; }
  void add(figure_cells::ByReason figure, DeathReason reason, uint64_t count = 1) {
    cells_[figure.index + static_cast<size_t>(reason)] += count;
  }
  void observe(figure_cells::Histogram figure, uint64_t ms, uint64_t count = 1) {
    const auto* bound = std::lower_bound(kHistogramBoundsMs.begin(), kHistogramBoundsMs.end(), ms);
    cells_[figure.index + static_cast<size_t>(bound - kHistogramBoundsMs.begin())] += count;
    cells_[figure.index + figure_cells::kBuckets] += ms * count;
  }

  uint64_t operator[](figure_cells::Counter figure) const { return cells_[figure.index]; }
  const Cells& cells() const { return cells_; }

 private:
  Cells cells_;
};

class QueueFigures;

/// A copy of the figures of one queue, or the totals of several queues.
class QueueNumbers {
 public:
  using Cells = std::array<uint64_t, figure_cells::kLayout.all>;

  QueueNumbers() = default;
  QueueNumbers(const Cells& cells, ConsumerUse use) : consumer_use(use), cells_(cells) {}

  /// Returns the value of a figure. That is the sum over all reasons for a figure by reason, and
  /// the number of values for a histogram.
  uint64_t operator[](Figure figure) const;
  uint64_t of_reason(Figure figure, DeathReason reason) const;
  std::span<const uint64_t> buckets(Figure histogram) const;
  uint64_t sum_ms(Figure histogram) const;
  /// Returns the value of a figure with the shape consumer_use, at the broker time `now_ns`.
  double consumer_capacity(int64_t now_ns) const;

  /// Sets a figure with the shape single.
  void set(Figure figure, uint64_t value);
  void set(Figure figure, DeathReason reason, uint64_t value);
  /// Returns all that is stored for a figure. FigureShape says what the cells mean.
  std::span<uint64_t> cells(Figure figure);
  std::span<const uint64_t> cells(Figure figure) const;

  /// A stream's messages are no backlog, so totals and metrics do not count them as ready.
  void count_stream_apart();
  /// Adds the figures of another queue, as FigureKind and count_stream_apart() describe.
  void add(const QueueNumbers& more);
  void add(const QueueFigures& more);
  /// Adds only the counters, which is what remains of a deleted queue.
  void add_counters(const QueueNumbers& more);

  ConsumerUse consumer_use{};  // It has no meaning without consumers, or in totals.

 private:
  uint64_t stored(Figure figure) const;
  template <size_t Begin, size_t End>
  void add_cells(auto value_of);

  Cells cells_{};
};

/// What a queue publishes about itself. Its shard writes it, and any thread may read it at any
/// time. The figures are exact after each turn, but a reader may see parts of two turns.
class QueueFigures {
 public:
  ~QueueFigures() { delete rare_.load(); }

  void set(figure_cells::Level figure, uint64_t value) {
    if (figure_cells::kLayout.is_common(figure.index)) {
      common_[figure.index - kCommonBegin].store(value, std::memory_order_relaxed);
    } else if (value != 0 || rare_.load(std::memory_order_relaxed) != nullptr) {
      made_rare()[figure.index].store(value, std::memory_order_relaxed);
    }
  }
  void publish(const QueueCounters& counters);
  void publish(const ConsumerUse& use);

  /// Reads one figure with the shape single.
  uint64_t operator[](Figure figure) const;
  QueueNumbers read() const;
  QueueCounters counters() const;

  // Sessions and listings need this state of the queue.
  std::atomic<uint64_t> consumer_timeout_ms{0};  // The effective setting; 0 means none.
  std::atomic<uint32_t> job_deadline_ms{0};      // Likewise.
  std::atomic<bool> isolates_suspects{false}, retries_rejected{false};
  std::atomic<bool> limits_bytes{false};         // max-length-bytes is set.
  std::atomic<bool> retry_enabled{false}, is_protected{false};
  std::atomic<bool> has_job_ids{false};
  /// It has job ids or refuses publishes when full, so its answer depends on earlier settlements.
  std::atomic<bool> judges_publishes{false};
  /// Many publishes wait in its memory for that answer, so connections must pause.
  std::atomic<bool> holds_up_publishers{false};
  std::atomic<bool> has_flow{false};             // It has flow settings or a pause.
  std::atomic<bool> may_hold_letters{false};     // It has had one since it was last empty.
  std::atomic<bool> stores_every_message{false};  // by its type or by its settings
  std::atomic<bool> keeps_jobs{false};
  std::atomic<bool> moves_in{false};  // It remembers cancels for the jobs that a move will bring.
  /// While it moves in, a client has cancelled or replaced a job. While it moves out, it has ids
  /// that are not on their way yet.
  mutable std::atomic<bool> move_has_news{false};
  std::atomic<uint32_t> handed_over{0};           // messages that have gone to its outbox
  std::atomic<bool> erased{false};                // Its deletion takes its trash along.
  std::atomic<bool> gone{false};                 // The queue has been deleted.

 private:
  friend class QueueNumbers;
  static constexpr size_t kCommonBegin = figure_cells::kLayout.common_begin;
  using AllCells = std::array<std::atomic<uint64_t>, figure_cells::kLayout.all>;

  AllCells& made_rare() {
    if (rare_.load(std::memory_order_relaxed) == nullptr) [[unlikely]]
      rare_.store(new AllCells{}, std::memory_order_release);
    return *rare_.load(std::memory_order_relaxed);
  }
  uint64_t load(size_t cell, const AllCells* rare) const;
  template <class Cells>
  Cells load_first() const;

  std::atomic<bool> consumers_able_{false};
  std::atomic<int64_t> consumers_able_since_ns_{0};
  std::atomic<double> consumers_able_share_{0};
  std::array<std::atomic<uint64_t>, figure_cells::kLayout.common_end - kCommonBegin> common_{};
  std::atomic<AllCells*> rare_{nullptr};  // It is owned, and its common cells are unused.
};

}  // namespace tarry
