#include "http/resources/queue_selection.h"

#include <absl/strings/ascii.h>
#include <absl/strings/match.h>

#include <algorithm>
#include <limits>
#include <map>
#include <memory_resource>
#include <optional>

#include "http/api/common.h"
#include "http/json/queue_json.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {
namespace {

/// Gives a queue a number or a text that sorts like one field of put_queue_fields(). If neither
/// function is set, the field is the same for all queues.
struct SortKey {
  std::function<double(const QueueSummary&)> number{};
  std::string_view (*text)(const QueueSummary&) = nullptr;
};

/// A queue that lacks the field sorts first.
constexpr double kAbsent = -std::numeric_limits<double>::infinity();

SortKey key_of_value(Context& context, const FigureRow& row, bool is_message_stat) {
  if (row.shape == FigureShape::consumer_use) {
    return {[now_ns = context.broker.node->now().ns](const QueueSummary& queue) {
      return queue.numbers.consumer_capacity(now_ns);
    }};
  }
  return {[&row, is_message_stat](const QueueSummary& queue) {
    if (row.needs_stream && queue.type != QueueType::stream) return kAbsent;
    if (row.unit == FigureUnit::age_ms) {
      const uint64_t since_ms = queue.numbers[row.figure];
      return since_ms == 0 ? kAbsent : -static_cast<double>(since_ms);
    }
    const bool is_time = row.unit == FigureUnit::time_ms || row.unit == FigureUnit::epoch_s;
    if (is_time && queue.numbers[row.figure] == 0) return kAbsent;
    if (is_message_stat && queue.internal && (!row.in_companion || is_companion_name(queue.name)))
      return kAbsent;
    return static_cast<double>(queue.numbers[row.figure]);
  }};
}

/// `of_internal` is the figure whose history an internal queue shows in this field, if it has it.
SortKey key_of_rate(Context& context, Figure figure, std::optional<Figure> of_internal) {
  return {[&history = context.monitor.history, figure, has_it = of_internal.has_value(),
           position = history_position(figure),
           internal_position = history_position(of_internal.value_or(figure)),
           now = stats_now()](const QueueSummary& queue) {
    if (queue.internal && (!has_it || is_companion_name(queue.name))) return kAbsent;
    return history.rate(queue.id, queue.internal ? internal_position : position,
                        static_cast<int64_t>(queue.numbers[figure]), now);
  }};
}

std::optional<SortKey> key_of_figure(Context& context, const FigureRow& row,
                                     const std::string& path) {
  const Figure figure = row.figure;
  // These two shapes are objects in `field` and in `retry_stats`.
  const bool is_number = row.shape != FigureShape::by_reason && row.shape != FigureShape::histogram;
  if (is_number && path == row.field) return key_of_value(context, row, false);
  if (is_number && !row.retry_stat.empty() && path == "retry_stats." + std::string(row.retry_stat))
    return key_of_value(context, row, false);
  if (row.shape == FigureShape::by_reason && !row.retry_stat.empty()) {
    const std::string object = "retry_stats." + std::string(row.retry_stat) + ".";
    for (const DeathReason reason : kDeathReasons) {
      if (path != object + death_reason_name(reason)) continue;
      return SortKey{[figure, reason](const QueueSummary& queue) {
        return static_cast<double>(queue.numbers.of_reason(figure, reason));
      }};
    }
  }
  if (row.details && path == details_name(row.field) + ".rate") {
    const bool waits = figure == Figure::messages || figure == Figure::ready;
    return key_of_rate(context, figure, waits ? std::optional(Figure::delayed) : std::nullopt);
  }
  if (row.message_stat.empty()) return std::nullopt;
  const std::string stat = "message_stats." + std::string(row.message_stat);
  if (path == stat) return key_of_value(context, row, true);
  if (path == details_name(stat) + ".rate")
    return key_of_rate(context, figure, row.in_companion ? std::optional(figure) : std::nullopt);
  return std::nullopt;
}

/// The findings are bounded, so figures decide among the other queues. Those fall into a few
/// classes, which keeps a row in its place while its numbers change.
SortKey key_of_trouble(const Json& findings) {
  std::map<std::pair<std::string_view, std::string_view>, double> places;
  double place = -static_cast<double>(findings.size());
  for (const Json& item : findings) {
    if (!item["queue"].is_string()) continue;
    places.try_emplace(
        {item["queue"].get_ref<const std::string&>(), item["vhost"].get_ref<const std::string&>()},
        place++);
  }
  return {[places = std::move(places)](const QueueSummary& queue) -> double {
    if (const auto found = places.find({queue.name, queue.vhost}); found != places.end())
      return found->second;
    const QueueNumbers& n = queue.numbers;
    const bool deserted = queue.type != QueueType::stream && n[Figure::ready] > 0 &&
                          n[Figure::consumers] == 0 && n[Figure::consumer_left_ms] != 0;
    const uint64_t held = n[Figure::breaker_open] + n[Figure::groups_breaker_open] +
                          n[Figure::halted] + n[Figure::trash_messages];
    if (deserted || held > 0) return 0;
    if (n[Figure::delayed] > n[Figure::planned] || n[Figure::paused] != 0) return 1;
    return n[Figure::messages] + n[Figure::consumers] > 0 ? 2 : 3;
  }};
}

/// Returns nothing if only the rendered queue has the field.
std::optional<SortKey> sort_key(Context& context, const std::string& path) {
  using Queue = const QueueSummary&;
  if (path.empty() || path == "node") return SortKey{};
  if (path == "state") return SortKey{[](Queue q) { return q.numbers[Figure::paused] == 0; }};
  if (path == "name") return SortKey{.text = [](Queue q) { return q.name; }};
  if (path == "vhost") return SortKey{.text = [](Queue q) { return std::string_view(q.vhost); }};
  if (path == "policy") return SortKey{.text = [](Queue q) { return std::string_view(q.policy); }};
  if (path == "type")
    return SortKey{.text = [](Queue q) { return std::string_view(queue_type_name(q.type)); }};
  if (path == "durable") return SortKey{[](Queue q) { return q.durable; }};
  if (path == "exclusive") return SortKey{[](Queue q) { return q.exclusive; }};
  if (path == "auto_delete") return SortKey{[](Queue q) { return q.auto_delete; }};
  if (path == "internal") return SortKey{[](Queue q) { return q.internal; }};
  if (path == "messages_waiting")
    return SortKey{[](Queue q) { return static_cast<double>(messages_waiting(q.numbers)); }};
  for (const FigureRow& row : kFigureTable) {
    if (auto key = key_of_figure(context, row, path)) return key;
  }
  return std::nullopt;
}

double key_of_companion(const SortKey& key, const QueueSummary& q) {
  const QueueNumbers listed = listed_companion_numbers(q.numbers);
  return key.number({q.vhost, q.name, q.owner, q.policy, q.type, q.durable, q.exclusive,
                     q.auto_delete, q.internal, q.retry_enabled, listed, q.id});
}

/// Has the name and the sort key of each queue that is still a candidate for the answer.
class Candidates {
 public:
  Candidates(Management& broker, const Scope& scope, const SortKey& key, bool hide_companions) {
    std::string_view last_vhost;
    broker.queues->each(scope, [&](const QueueSummary& queue) {
      const bool is_companion = is_companion_name(queue.name);
      if (hide_companions && is_companion) return;
      if (last_vhost != queue.vhost) last_vhost = keep(queue.vhost);
      rows_.push_back({!key.number    ? 0
                       : is_companion ? key_of_companion(key, queue)
                                      : key.number(queue),
                       key.text ? keep(key.text(queue)) : std::string_view(), last_vhost,
                       keep(queue.name)});
    });
  }

  void keep_visible(VhostFilter visible) {
    std::string vhost;
    std::erase_if(rows_, [&](const Row& row) {
      if (vhost != row.vhost) vhost = row.vhost;
      return !visible(vhost);
    });
  }

  void keep_matching(NameFilter& filter, Companions companions) {
    const bool names_companions = absl::StrContains(absl::AsciiStrToLower(filter.text()), "amq");
    omitted_.unmatched = std::erase_if(rows_, [&](const Row& row) {
      if (companions != Companions::all && is_companion_name(row.name) &&
          (!names_companions || filter.matches(companion_owner(row.name))))
        return true;
      return !filter.matches(row.name);
    });
  }

  /// Finds the rows of a page without sorting the others.
  void keep_page(uint64_t page, uint64_t page_size, bool reverse) {
    const auto before = [reverse](const Row& a, const Row& b) {
      if (a.number != b.number) return (a.number < b.number) != reverse;
      if (const int order = a.text.compare(b.text); order != 0) return (order < 0) != reverse;
      return a.vhost.data() == b.vhost.data() || a.vhost == b.vhost ? a.name < b.name
                                                                    : a.vhost < b.vhost;
    };
    const auto row_at = [&](uint64_t position) {
      return rows_.begin() + static_cast<ptrdiff_t>(std::min<uint64_t>(position, rows_.size()));
    };
    const auto first = row_at((page - 1) * page_size), end = row_at(page * page_size);
    std::nth_element(rows_.begin(), end, rows_.end(), before);
    std::nth_element(rows_.begin(), first, end, before);
    std::sort(first, end, before);
    omitted_.before_page = static_cast<size_t>(first - rows_.begin());
    omitted_.after_page = static_cast<size_t>(rows_.end() - end);
    rows_ = std::vector<Row>(first, end);
  }

  /// A queue that has been deleted meanwhile is left out.
  QueueSelection fetch(Management& broker) const {
    QueueSelection selection{{}, omitted_};
    selection.queues.reserve(rows_.size());
    for (const Row& row : rows_) {
      if (auto queue = broker.queues->find(row.vhost, row.name))
        selection.queues.push_back(std::move(*queue));
      else
        ++selection.omitted.after_page;
    }
    return selection;
  }

 private:
  struct Row {
    double number;
    std::string_view text, vhost, name;
  };

  std::string_view keep(std::string_view text) {
    if (text.empty()) return {};
    auto* copy = static_cast<char*>(texts_.allocate(text.size(), 1));
    return {copy, text.copy(copy, text.size())};
  }

  std::pmr::monotonic_buffer_resource texts_;
  std::vector<Row> rows_;
  Omitted omitted_;
};

}  // namespace

QueueSelection select_queues(Context& context, const Caller& caller, const std::string& vhost,
                             ListQuery& query, Companions companions, const Json& findings) {
  const bool hide_companions = companions == Companions::none;
  VhostFilter visible(context, caller);
  std::optional<SortKey> key = query.page ? sort_key(context, query.sort) : std::nullopt;
  if (query.sort == kByTrouble) key = key_of_trouble(findings);
  if (!key && !query.filter) {
    std::vector<QueueInfo> all = context.broker.queues->list(visible.scope(vhost));
    std::erase_if(all, [&](const QueueInfo& queue) {
      return !visible(queue.vhost) || (hide_companions && is_companion_name(queue.name));
    });
    return {std::move(all), {}};
  }
  Candidates candidates(context.broker, visible.scope(vhost), key.value_or(SortKey{}),
                        hide_companions);
  if (!visible.sees_all()) candidates.keep_visible(visible);
  if (query.filter) candidates.keep_matching(*query.filter, companions);
  const uint64_t page_size = query.page ? query.page_size : UINT64_MAX;
  if (key) candidates.keep_page(query.page.value_or(1), page_size, query.sort_reverse);
  return candidates.fetch(context.broker);
}

}  // namespace tarry::http
