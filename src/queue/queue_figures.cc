#include "tarrymq/queue/queue_figures.h"

#include <numeric>

#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

/// Returns the first cell of a figure that must have this shape.
size_t first_cell(Figure figure, FigureShape shape) {
  TARRY_INVARIANT(row_of(figure).shape == shape);
  return figure_cells::first(figure);
}

constexpr auto kKindOfCell = [] {
  std::array<FigureKind, figure_cells::kLayout.all> kinds{};
  for (const FigureRow& row : kFigureTable) {
    for (size_t i = 0; i < figure_cells::width(row.shape); ++i)
      kinds[figure_cells::first(row.figure) + i] = row.kind;
  }
  return kinds;
}();

/// A list asks for a hundred figures of each queue, and their rows are too large to stay in a
/// cache.
constexpr auto kShapeOfFigure = [] {
  std::array<FigureShape, kFigureTable.size()> shapes{};
  for (const FigureRow& row : kFigureTable) shapes[static_cast<size_t>(row.figure)] = row.shape;
  return shapes;
}();

constexpr std::array kFiguresOfBacklog{Figure::ready, Figure::ready_bytes, Figure::persistent};

uint64_t combine_figures(FigureKind kind, uint64_t a, uint64_t b) {
  switch (kind) {
    case FigureKind::earliest:
      return a == 0 || b == 0 ? std::max(a, b) : std::min(a, b);
    case FigureKind::latest:
    case FigureKind::largest:
      return std::max(a, b);
    case FigureKind::place:
      return 0;
    case FigureKind::gauge:
    case FigureKind::counter:
      break;
  }
  return a + b;
}

}  // namespace

uint64_t QueueNumbers::operator[](Figure figure) const {
  const FigureShape shape = kShapeOfFigure[static_cast<size_t>(figure)];
  if (shape == FigureShape::single) return cells_[figure_cells::first(figure)];
  if (shape != FigureShape::computed) return stored(figure);
  return row_of(figure).formula([this](Figure term) { return stored(term); });
}

uint64_t QueueNumbers::stored(Figure figure) const {
  const FigureShape shape = row_of(figure).shape;
  if (shape == FigureShape::single) return cells_[figure_cells::first(figure)];
  std::span<const uint64_t> parts = cells(figure);
  TARRY_INVARIANT(!parts.empty());
  if (shape == FigureShape::by_reason) parts = parts.first(kDeathReasons.size());
  if (shape == FigureShape::histogram) parts = buckets(figure);
  return std::accumulate(parts.begin(), parts.end(), uint64_t{0});
}

uint64_t QueueNumbers::of_reason(Figure figure, DeathReason reason) const {
  return cells_[first_cell(figure, FigureShape::by_reason) + static_cast<size_t>(reason)];
}

std::span<const uint64_t> QueueNumbers::buckets(Figure histogram) const {
  return {&cells_[first_cell(histogram, FigureShape::histogram)], figure_cells::kBuckets};
}

uint64_t QueueNumbers::sum_ms(Figure histogram) const {
  return cells_[first_cell(histogram, FigureShape::histogram) + figure_cells::kBuckets];
}

double QueueNumbers::consumer_capacity(int64_t now_ns) const {
  return stored(Figure::consumers) > 0 ? consumer_use.at(now_ns) : 0;
}

void QueueNumbers::set(Figure figure, uint64_t value) {
  cells_[first_cell(figure, FigureShape::single)] = value;
}

void QueueNumbers::set(Figure figure, DeathReason reason, uint64_t value) {
  cells_[first_cell(figure, FigureShape::by_reason) + static_cast<size_t>(reason)] = value;
}

std::span<uint64_t> QueueNumbers::cells(Figure figure) {
  return {cells_.data() + figure_cells::first(figure), figure_cells::width(row_of(figure).shape)};
}

std::span<const uint64_t> QueueNumbers::cells(Figure figure) const {
  return {cells_.data() + figure_cells::first(figure), figure_cells::width(row_of(figure).shape)};
}

void QueueNumbers::count_stream_apart() {
  for (const Figure figure : kFiguresOfBacklog) set(figure, 0);
}

/// Totals run this for every queue. Unrolled, it has no branch on the kind.
template <size_t Begin, size_t End>
void QueueNumbers::add_cells(auto value_of) {
#pragma GCC unroll 256
  for (size_t i = Begin; i < End; ++i)
    cells_[i] = combine_figures(kKindOfCell[i], cells_[i], value_of(i));
}

void QueueNumbers::add(const QueueFigures& more) {
  using figure_cells::kLayout;
  if (more.rare_.load(std::memory_order_relaxed) != nullptr) return add(more.read());
  add_cells<kLayout.common_begin, kLayout.common_end>([&](size_t i) {
    return more.common_[i - kLayout.common_begin].load(std::memory_order_relaxed);
  });
}

void QueueNumbers::add(const QueueNumbers& more) {
  add_cells<0, figure_cells::kLayout.all>([&](size_t i) { return more.cells_[i]; });
  if (more.cells_[figure_cells::first(Figure::next_offset)] == 0) return;  // It is no stream.
  for (const Figure figure : kFiguresOfBacklog)
    cells_[figure_cells::first(figure)] -= more.cells_[figure_cells::first(figure)];
}

void QueueNumbers::add_counters(const QueueNumbers& more) {
  for (size_t i = 0; i < figure_cells::kLayout.counters; ++i) cells_[i] += more.cells_[i];
}

void QueueFigures::publish(const QueueCounters& counters) {
  const QueueCounters::Cells& cells = counters.cells();
  // Every active queue runs this once a turn, and compilers do not unroll atomic stores unasked.
#pragma GCC unroll 64
  for (size_t i = kCommonBegin; i < cells.size(); ++i)
    common_[i - kCommonBegin].store(cells[i], std::memory_order_relaxed);
  if (rare_.load(std::memory_order_relaxed) == nullptr) {
    uint64_t any = 0;
#pragma GCC unroll 64
    for (size_t i = 0; i < kCommonBegin; ++i) any |= cells[i];
    if (any == 0) return;
  }
  AllCells& rare = made_rare();
#pragma GCC unroll 64
  for (size_t i = 0; i < kCommonBegin; ++i) rare[i].store(cells[i], std::memory_order_relaxed);
}

void QueueFigures::publish(const ConsumerUse& use) {
  consumers_able_.store(use.able, std::memory_order_relaxed);
  consumers_able_since_ns_.store(use.since_ns, std::memory_order_relaxed);
  consumers_able_share_.store(use.share, std::memory_order_relaxed);
}

inline uint64_t QueueFigures::load(size_t cell, const AllCells* rare) const {
  if (figure_cells::kLayout.is_common(cell))
    return common_[cell - kCommonBegin].load(std::memory_order_relaxed);
  return rare ? (*rare)[cell].load(std::memory_order_relaxed) : 0;
}

template <class Cells>
Cells QueueFigures::load_first() const {
  const AllCells* rare = rare_.load(std::memory_order_acquire);
  Cells cells{};
  constexpr size_t kCommonEnd =
      std::min(figure_cells::kLayout.common_end, std::tuple_size_v<Cells>);
  for (size_t i = 0; rare != nullptr && i < cells.size(); ++i)
    cells[i] = (*rare)[i].load(std::memory_order_relaxed);
#pragma GCC unroll 64
  for (size_t i = kCommonBegin; i < kCommonEnd; ++i) cells[i] = load(i, nullptr);
  return cells;
}

uint64_t QueueFigures::operator[](Figure figure) const {
  return load(first_cell(figure, FigureShape::single), rare_.load(std::memory_order_acquire));
}

QueueCounters QueueFigures::counters() const {
  return QueueCounters(load_first<QueueCounters::Cells>());
}

QueueNumbers QueueFigures::read() const {
  return {load_first<QueueNumbers::Cells>(),
          {consumers_able_.load(std::memory_order_relaxed),
           consumers_able_since_ns_.load(std::memory_order_relaxed),
           consumers_able_share_.load(std::memory_order_relaxed)}};
}

}  // namespace tarry
