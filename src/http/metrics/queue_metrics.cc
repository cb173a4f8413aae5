#include "http/metrics/metrics.h"

#include <deque>
#include <memory>

#include "http/json/stream_json.h"
#include "http/metrics/object_snapshot.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/queue/figure_table.h"

namespace tarry::http {
namespace {

/// Returns the names of a figure's selected metrics, except for its global_metric.
std::vector<std::string> metric_names(const FigureRow& row, const MetricSelection& selection) {
  std::vector<std::string> names;
  const auto add = [&](MetricGroups groups, const std::string& prefix, std::string_view name) {
    if (!name.empty() && selection.wants(metric_group::kWholeBroker | groups))
      names.push_back(prefix + std::string(name));
  };
  const char* subject = row.needs_stream ? "stream_" : "queue_";
  const std::string rabbitmq = selection.rabbitmq_prefix() + subject;
  const bool is_published = row.figure == Figure::published;
  add(metric_group::kQueueState, selection.own_prefix() + subject, row.metric);
  add(metric_group::kQueueState | (is_published ? metric_group::kChannelQueueExchange : 0),
      rabbitmq, row.rabbitmq_metric);
  add(metric_group::kQueueState, "", row.retry_metric);
  add(metric_group::kQueueDeliveries, rabbitmq, row.delivery_metric);
  if (is_published) add(metric_group::kQueueExchange, rabbitmq + "exchange_", row.rabbitmq_metric);
  return names;
}

MetricType metric_type(const FigureRow& row) {
  if (row.shape == FigureShape::histogram) return MetricType::histogram;
  return row.kind == FigureKind::counter ? MetricType::counter : MetricType::gauge;
}

/// Prometheus expects durations in seconds.
double metric_value(const FigureRow& row, uint64_t value) {
  return row.unit == FigureUnit::duration_ms ? as_double(value) / 1000 : as_double(value);
}

double value_at(WallTime now, const FigureRow& row, const QueueNumbers& numbers) {
  if (row.shape == FigureShape::consumer_use) return numbers.consumer_capacity(now.ns);
  if (row.unit != FigureUnit::age_ms) return metric_value(row, numbers[row.figure]);
  return as_double(figure_age_ms(numbers[row.figure], now.floor_ms())) / 1000;
}

const std::vector<double>& histogram_bounds_s() {
  static const std::vector<double> kBounds = [] {
    std::vector<double> seconds;
    for (const uint64_t ms : kHistogramBoundsMs) seconds.push_back(as_double(ms) / 1000);
    return seconds;
  }();
  return kBounds;
}

std::vector<uint64_t> bucket_counts(const QueueNumbers& numbers, Figure histogram) {
  const auto buckets = numbers.buckets(histogram);
  return {buckets.begin(), buckets.end()};
}

/// Other queues are left out of the retry metrics, which keeps a scrape of many queues small.
bool has_retry_metrics(const QueueSummary& queue) {
  return queue.retry_enabled || queue.has_job_ids || queue.numbers[Figure::halted] > 0 ||
         queue.numbers[Figure::planned] > 0 || queue.numbers[Figure::retries_scheduled] > 0 ||
         queue.numbers[Figure::retries_redelivered] > 0 ||
         queue.numbers[Figure::dead_lettered] > 0 || queue.numbers[Figure::dropped] > 0 ||
         queue.numbers[Figure::copies_dropped] > 0 ||
         queue.numbers[Figure::duplicates_dropped] > 0 || queue.numbers[Figure::replaced] > 0 ||
         queue.numbers[Figure::cancelled] > 0 || queue.numbers[Figure::trash_messages] > 0 ||
         queue.numbers[Figure::trash_lost] > 0;
}

constexpr bool has_plain_metric(const FigureRow& row) {
  return !row.metric.empty() || !row.rabbitmq_metric.empty() || !row.delivery_metric.empty();
}

static_assert(std::ranges::none_of(kFigureTable,
                                   [](const FigureRow& row) {
                                     return has_plain_metric(row) &&
                                            (row.shape == FigureShape::by_reason ||
                                             row.shape == FigureShape::histogram);
                                   }),
              "QueueSnapshot keeps one number for a metric that is not a retry_metric");

/// The labels of many queues, in one block of memory.
class LabelList {
 public:
  void reserve(size_t count) { ends_.reserve(count); }
  void push_back(std::string_view labels) { ends_.push_back(text_.append(labels).size()); }
  size_t size() const { return ends_.size(); }
  size_t capacity() const { return ends_.capacity(); }
  std::string_view operator[](size_t i) const {
    const size_t begin = i == 0 ? 0 : ends_[i - 1];
    return std::string_view(text_).substr(begin, ends_[i] - begin);
  }

 private:
  std::string text_;
  std::vector<size_t> ends_;
};

/// What the metrics show of the queues, copied at one time. A scrape holds it until it is sent.
struct QueueSnapshot {
  struct Column {
    const FigureRow* row;
    std::vector<double> values;  // for labels_of(*row), without the zeros at the end
  };
  struct Retrying {
    std::string labels;
    QueueNumbers numbers;
  };

  QueueSnapshot(Management& broker, const MetricSelection& selection)
      : with_state(selection.wants(metric_group::kPerObject | metric_group::kQueueState)),
        now(broker.node->now()) {
    const size_t expected = selection.vhosts.empty() && !selection.queue_names
                                ? broker.node->overview_without_totals().queues
                                : 0;
    labels.reserve(expected);
    for (const FigureRow& row : kFigureTable) {
      if (has_plain_metric(row) && !metric_names(row, selection).empty())
        columns.push_back({&row, {}});
    }
    for (const Scope& scope : selection.scopes()) add(broker, scope, selection);
  }

  void add(Management& broker, const Scope& scope, const MetricSelection& selection) {
    broker.queues->each(scope, [&](const QueueSummary& queue) {
      if (queue.internal && queue.type != QueueType::holding) return;
      if (selection.queue_names && !selection.queue_names->contains(queue.name)) return;
      const std::string own = metric_labels({{"vhost", queue.vhost}, {"queue", queue.name}});
      if (with_state && has_retry_metrics(queue)) retrying.push_back({own, queue.numbers});
      if (queue.internal) return;  // Of a delayed exchange, only the drops are shown.
      if (queue.has_flow) flow_labels.push_back(own);
      std::optional<QueueNumbers> of_stream;
      if (queue.type == QueueType::stream) {
        stream_labels.push_back(own);
        if (with_state)
          streams.push_back(
              {queue.vhost, std::string(queue.name), queue.numbers[Figure::reader_lag]});
        of_stream.emplace(queue.numbers).count_stream_apart();
      }
      const QueueNumbers& numbers = of_stream ? *of_stream : queue.numbers;
      labels.push_back(own);
      types.push_back(queue.type);
      for (Column& column : columns) {
        const FigureRow& row = *column.row;
        if ((row.needs_flow && !queue.has_flow) || (row.needs_stream && !of_stream)) continue;
        const double value = value_at(now, row, numbers);
        if (value == 0) continue;  // Many figures are 0 for all queues, and then take no memory.
        column.values.reserve(labels_of(row).capacity());
        column.values.resize(labels_of(row).size());
        column.values.back() = value;
      }
    });
  }

  const LabelList& labels_of(const FigureRow& row) const {
    return row.needs_flow ? flow_labels : row.needs_stream ? stream_labels : labels;
  }

  bool with_state;  // The scrape selects more than the counters of deliveries and publishes.
  WallTime now;
  LabelList labels, flow_labels, stream_labels;
  std::vector<QueueType> types;
  std::vector<Column> columns;
  std::deque<Retrying> retrying;
  std::vector<StreamReaders> streams;
};

constexpr auto kReaderMetrics = std::to_array<ObjectMetric<StreamReaderInfo>>({
    {metric_group::kPerObject | metric_group::kQueueState, "stream_reader_lag",
     "Messages by which a named reader or a fed queue is behind",
     [](const StreamReaderInfo& reader) { return reader.lag; }},
});

void write_retry_samples(const FigureRow& row, const std::string& labels,
                         const QueueNumbers& numbers, SampleWriter& out) {
  if (row.shape == FigureShape::by_reason) {
    for (const DeathReason reason : kDeathReasons) {
      const uint64_t count = numbers.of_reason(row.figure, reason);
      if (count == 0) continue;
      out.sample(metric_labels({{"reason", death_reason_name(reason)}}) + ',' + labels,
                 as_double(count));
    }
  } else if (row.shape == FigureShape::histogram) {
    out.histogram(labels, histogram_bounds_s(), numbers.buckets(row.figure),
                  metric_value(row, numbers.sum_ms(row.figure)));
  } else {
    out.sample(labels, metric_value(row, numbers[row.figure]));
  }
}

MetricSeries series_of(const std::shared_ptr<const QueueSnapshot>& queues, const FigureRow& row,
                       const std::string& name) {
  if (name == row.retry_metric) {
    return {name, row.help, metric_type(row), queues->retrying.size(),
            [queues, &row](size_t i, SampleWriter& out) {
              const QueueSnapshot::Retrying& queue = queues->retrying[i];
              write_retry_samples(row, queue.labels, queue.numbers, out);
            }};
  }
  const auto column = std::ranges::find(queues->columns, &row, &QueueSnapshot::Column::row);
  return {name, row.help, metric_type(row), queues->labels_of(row).size(),
          [queues, column](size_t i, SampleWriter& out) {
            out.sample(queues->labels_of(*column->row)[i],
                       i < column->values.size() ? column->values[i] : 0);
          }};
}

/// The node that serves clients leads every queue.
MetricSeries queue_info_series(const std::shared_ptr<const QueueSnapshot>& queues,
                               const MetricSelection& selection) {
  return {selection.rabbitmq_prefix() + "queue_info", "The type of the queue, as a label",
          MetricType::gauge, queues->labels.size(), [queues](size_t i, SampleWriter& out) {
            out.sample(std::string(queues->labels[i])
                           .append(",queue_type=\"rabbit_")
                           .append(queue_type_name(queues->types[i]))
                           .append(R"(_queue",membership="leader")"),
                       1);
          }};
}

void put_queue_sum(MetricsText& out, const std::string& name, const FigureRow& row,
                   const QueueNumbers& sums, WallTime now) {
  if (row.shape == FigureShape::by_reason) {
    for (const DeathReason reason : kDeathReasons) {
      out.counter(name, row.help, as_double(sums.of_reason(row.figure, reason)),
                  {{"reason", death_reason_name(reason)}});
    }
  } else if (row.shape == FigureShape::histogram) {
    out.histogram(name, row.help, histogram_bounds_s(), bucket_counts(sums, row.figure),
                  metric_value(row, sums.sum_ms(row.figure)));
  } else if (row.kind == FigureKind::counter) {
    out.counter(name, row.help, metric_value(row, sums[row.figure]));
  } else {
    out.gauge(name, row.help, value_at(now, row, sums));
  }
}

}  // namespace

void put_queue_sums(MetricsText& out, const QueueNumbers& sums, WallTime now) {
  const MetricSelection selection{metric_group::kAggregated};
  for (const FigureRow& row : kFigureTable) {
    // A sum of shares or offsets has no meaning.
    if (row.shape == FigureShape::consumer_use || row.kind == FigureKind::place) continue;
    for (const std::string& name : metric_names(row, selection))
      put_queue_sum(out, name, row, sums, now);
    if (!row.delivery_metric.empty())
      put_queue_sum(out, std::string("rabbitmq_channel_").append(row.delivery_metric), row, sums,
                    now);
  }
}

void put_global_queue_counters(MetricsText& out, const QueueNumbers& sums) {
  for (const FigureRow& row : kFigureTable) {
    if (row.global_metric.empty()) continue;
    const std::string stem = std::string("rabbitmq_global_messages_").append(row.global_metric);
    if (row.shape != FigureShape::by_reason) {
      out.counter(stem + "_total", row.help, as_double(sums[row.figure]),
                  {{"protocol", "amqp091"}});
      continue;
    }
    // RabbitMQ has one metric for each of its reasons, and max_age is not among them.
    for (const DeathReason reason : kDeathReasons) {
      if (reason == DeathReason::max_age) continue;
      for (const auto& [figure, strategy] :
           {std::pair{row.figure, "at_most_once"}, std::pair{Figure::dropped, "disabled"}}) {
        out.counter(stem + "_" + death_reason_name(reason) + "_total", row.help,
                    as_double(sums.of_reason(figure, reason)),
                    {{"queue_type", "rabbit_classic_queue"}, {"dead_letter_strategy", strategy}});
      }
    }
  }
}

std::vector<StreamReaders> add_queue_series(Management& broker, const MetricSelection& selection,
                                            std::vector<MetricSeries>& out) {
  if (!selection.wants(metric_group::kPerObject | metric_group::kQueueState |
                       metric_group::kQueueDeliveries | metric_group::kQueueExchange |
                       metric_group::kChannelQueueExchange))
    return {};
  const auto queues = std::make_shared<QueueSnapshot>(broker, selection);
  for (const FigureRow& row : kFigureTable) {
    for (const std::string& name : metric_names(row, selection))
      out.push_back(series_of(queues, row, name));
  }
  if (queues->with_state) out.push_back(queue_info_series(queues, selection));
  return std::move(queues->streams);
}

void add_reader_series(const std::vector<StreamReaders>& streams, const MetricSelection& selection,
                       std::vector<MetricSeries>& out) {
  ObjectSnapshot<StreamReaderInfo> readers(kReaderMetrics, selection);
  for (const StreamReaders& one : streams) {
    for (const StreamReaderInfo& reader : one.readers) {
      readers.add(metric_labels({{"vhost", one.vhost},
                                 {"queue", one.stream},
                                 {"kind", reader_kind(reader)},
                                 {"reader", reader.name}}),
                  reader);
    }
  }
  readers.append_series(selection.own_prefix(), out);
}

}  // namespace tarry::http
