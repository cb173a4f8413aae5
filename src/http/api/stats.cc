#include "http/api/stats.h"

namespace tarry::http {
namespace {

/// Most samples of one answer: a page draws some hundred.
constexpr uint64_t kSamplesMax = 3'000;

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

}  // namespace

Json overview_counters_json(OverviewPart part, const OverviewInfo& info,
                            const HistoryBook::View& view, HistoryRange range) {
  Json out;
  for (size_t i = 0; i < std::size(kOverviewCounters); ++i) {
    const auto& counter = kOverviewCounters[i];
    if (counter.part != part) continue;
    out[counter.name] = info.*counter.count;
    out[details_name(counter.name)] = details_json(view, kQueueValues + i, range);
  }
  return out;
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

Json details_json(const HistoryBook::View& view, size_t value, HistoryRange range,
                  std::optional<Figure> figure) {
  Json out{{"rate", view.rate(value)}};
  if (!range.wanted()) return out;
  const int64_t now_ms = static_cast<int64_t>(SystemClock().system_now().floor_ms());
  Json samples = Json::array();
  double sum = 0;
  auto found = view.samples(value, range);
  const auto reach =
      figure ? view.add_week(*figure, found) : HistoryBook::View::Reach{view.age_ms()};
  for (const HistoryBook::Sample& sample : found) {
    samples.push_back(Json{{"sample", sample.value}, {"timestamp", now_ms - sample.age_ms}});
    sum += static_cast<double>(sample.value);
  }
  const double passed_s = static_cast<double>(found.back().age_ms - found.front().age_ms) / 1000;
  out["avg"] = sum / static_cast<double>(found.size());
  out["avg_rate"] =
      passed_s > 0 ? static_cast<double>(found.front().value - found.back().value) / passed_s : 0.0;
  out["since"] = now_ms - reach.age_ms;
  if (reach.is_partial) out["partial"] = true;
  out["samples"] = std::move(samples);
  return out;
}

Json details_json(const HistoryBook::View& view, Figure figure, HistoryRange range) {
  return details_json(view, history_position(figure), range, figure);
}

std::string details_name(std::string_view field) { return std::string(field) + "_details"; }

Json message_stats_json(const QueueNumbers& numbers, const HistoryBook::View& view,
                        HistoryRange range, const Fields& fields, bool internal) {
  Json out = Json::object();
  for (const FigureRow& row : kFigureTable) {
    if (row.message_stat.empty() || (internal && !row.in_companion)) continue;
    const std::string name(row.message_stat), details = details_name(name);
    if (fields.wants("message_stats", name)) out[name] = numbers[row.figure];
    if (fields.wants("message_stats", details))
      out[details] = details_json(view, row.figure, range);
  }
  // Snoozes also count as rejected and as scheduled retries, so a chart of failures needs them.
  if (!internal && fields.wants("message_stats", "snooze"))
    out["snooze"] = numbers[Figure::snoozed];
  if (!internal && fields.wants("message_stats", "snooze_details"))
    out["snooze_details"] = details_json(view, Figure::snoozed, range);
  // It is the only sign of an idle poller. A history would cost memory for every queue.
  if (!internal && fields.wants("message_stats", "get_empty"))
    out["get_empty"] = numbers[Figure::got_empty];
  return out;
}

}  // namespace tarry::http
