#include "http/api/stats.h"

#include <array>

namespace tarry::http {
namespace {

/// Most samples of one answer: a page draws some hundred.
constexpr uint64_t kSamplesMax = 3'000;
constexpr std::string_view kDetailsSuffix = "_details";

Result<HistoryRange, std::string> parse_range(const Request& request, const std::string& kind) {
  HistoryRange range;
  for (const auto& [suffix, field] :
       {std::pair{"_age", &HistoryRange::age_s}, std::pair{"_incr", &HistoryRange::incr_s}}) {
    const auto value = query_integer(request, kind + suffix, 0, 1, Week::kKeptMs / 1000);
    if (!value) return value.error() + " (seconds)";
    range.*field = static_cast<uint32_t>(*value);
  }
  if ((range.age_s > 0) != (range.incr_s > 0))
    return kind + "_age and " + kind + "_incr must be given together";
  if (range.wanted() && range.age_s / range.incr_s > kSamplesMax) {
    return kind + "_age / " + kind + "_incr: at most " + std::to_string(kSamplesMax) + " samples";
  }
  return range;
}

void put_samples(JsonWriter& out, const HistoryBook::View& view, size_t value, HistoryRange range,
                 std::optional<Figure> figure) {
  const int64_t now_ms = static_cast<int64_t>(SystemClock().system_now().floor_ms());
  auto found = view.samples(value, range);
  const auto reach =
      figure ? view.add_week(*figure, found) : HistoryBook::View::Reach{view.age_ms()};
  double sum = 0;
  for (const HistoryBook::Sample& sample : found) sum += static_cast<double>(sample.value);
  const double passed_s = static_cast<double>(found.back().age_ms - found.front().age_ms) / 1000;
  const auto growth = static_cast<double>(found.front().value - found.back().value);
  out.put("avg", sum / static_cast<double>(found.size()));
  out.put("avg_rate", passed_s > 0 ? growth / passed_s : 0.0);
  out.put("since", now_ms - reach.age_ms);
  if (reach.is_partial) out.put("partial", true);
  out.array("samples", [&] {
    for (const HistoryBook::Sample& sample : found) {
      out.object([&] {
        out.put("sample", sample.value);
        out.put("timestamp", now_ms - sample.age_ms);
      });
    }
  });
}

}  // namespace

void put_overview_counters(JsonWriter& out, OverviewPart part, const OverviewInfo& info,
                           const HistoryBook::View& view, HistoryRange range) {
  for (size_t i = 0; i < std::size(kOverviewCounters); ++i) {
    const auto& counter = kOverviewCounters[i];
    if (counter.part != part) continue;
    out.put(counter.name, info.*counter.count);
    put_details(out, counter.name, view, kQueueValues + i, range);
  }
}

Result<StatsRange, std::string> StatsRange::parse(const Request& request) {
  StatsRange out;
  for (const auto& [kind, field] :
       {std::pair{"lengths", &StatsRange::lengths}, std::pair{"msg_rates", &StatsRange::msg_rates},
        std::pair{"data_rates", &StatsRange::data_rates},
        std::pair{"node_stats", &StatsRange::node_stats}}) {
    auto range = parse_range(request, kind);
    if (!range) return range.error();
    out.*field = *range;
  }
  return out;
}

void put_details(JsonWriter& out, std::string_view field, const HistoryBook::View& view,
                 size_t value, HistoryRange range, std::optional<Figure> figure) {
  std::array<char, 64> name;  // A list has too many of these names to allocate each.
  size_t size = field.copy(name.data(), name.size() - kDetailsSuffix.size());
  size += kDetailsSuffix.copy(name.data() + size, kDetailsSuffix.size());
  out.object({name.data(), size}, [&] {
    out.put("rate", view.rate(value));
    if (range.wanted()) put_samples(out, view, value, range, figure);
  });
}

void put_details(JsonWriter& out, std::string_view field, const HistoryBook::View& view,
                 Figure figure, HistoryRange range) {
  put_details(out, field, view, history_position(figure), range, figure);
}

std::string details_name(std::string_view field) {
  return std::string(field).append(kDetailsSuffix);
}

void put_message_stats(JsonWriter& out, const QueueNumbers& numbers, const HistoryBook::View& view,
                       HistoryRange range, bool internal) {
  static const auto kRows =
      figure_rows([](const FigureRow& row) { return !row.message_stat.empty(); });
  for (const FigureRow* row : kRows) {
    if (internal && !row->in_companion) continue;
    out.put(row->message_stat, numbers[row->figure]);
    put_details(out, row->message_stat, view, row->figure, range);
  }
  if (internal) return;
  // Snoozes also count as rejected and as scheduled retries, so a chart of failures needs them.
  out.put("snooze", numbers[Figure::snoozed]);
  put_details(out, "snooze", view, Figure::snoozed, range);
  // It is the only sign of an idle poller. A history would cost memory for every queue.
  out.put("get_empty", numbers[Figure::got_empty]);
}

std::vector<const FigureRow*> figure_rows(bool (*is_wanted)(const FigureRow&)) {
  std::vector<const FigureRow*> rows;
  for (const FigureRow& row : kFigureTable) {
    if (is_wanted(row)) rows.push_back(&row);
  }
  return rows;
}

}  // namespace tarry::http
