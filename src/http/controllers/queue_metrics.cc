#include "http/controllers/queue_metrics.h"

#include "tarrymq/queue/figure_table.h"

namespace tarry::http {
namespace {

/// Returns the names of a figure's metrics, except for its global_metric.
std::vector<std::string> metric_names(const FigureRow& row, const std::string& infix) {
  std::vector<std::string> names;
  if (!row.metric.empty()) names.push_back(("tarrymq_" + infix + "queue_").append(row.metric));
  if (!row.rabbitmq_metric.empty())
    names.push_back(("rabbitmq_" + infix + "queue_").append(row.rabbitmq_metric));
  if (!row.retry_metric.empty()) names.emplace_back(row.retry_metric);
  return names;
}

prometheus::MetricType metric_type(const FigureRow& row) {
  if (row.shape == FigureShape::histogram) return prometheus::MetricType::Histogram;
  return row.kind == FigureKind::counter ? prometheus::MetricType::Counter
                                         : prometheus::MetricType::Gauge;
}

/// Prometheus expects durations in seconds.
double metric_value(const FigureRow& row, uint64_t value) {
  return row.unit == FigureUnit::duration_ms ? as_double(value) / 1000 : as_double(value);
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
bool has_retry_metrics(const QueueInfo& queue) {
  return queue.retry_enabled || queue.numbers[Figure::dead_lettered] > 0 ||
         queue.numbers[Figure::dropped] > 0;
}

void add_queue_samples(const FigureRow& row, const QueueInfo& queue,
                       std::vector<prometheus::ClientMetric>& samples) {
  const QueueNumbers& numbers = queue.numbers;
  if (row.shape == FigureShape::by_reason) {
    for (const DeathReason reason : kDeathReasons) {
      const uint64_t count = numbers.of_reason(row.figure, reason);
      if (count == 0) continue;
      prometheus::ClientMetric& sample = samples.emplace_back();
      sample.label = {
          {"reason", death_reason_name(reason)}, {"vhost", queue.vhost}, {"queue", queue.name}};
      sample.counter.value = as_double(count);
    }
    return;
  }
  prometheus::ClientMetric& sample = samples.emplace_back();
  sample.label = {{"vhost", queue.vhost}, {"queue", queue.name}};
  if (row.shape == FigureShape::histogram) {
    sample.histogram = histogram_of(histogram_bounds_s(), bucket_counts(numbers, row.figure),
                                    metric_value(row, numbers.sum_ms(row.figure)));
  } else if (row.kind == FigureKind::counter) {
    sample.counter.value = metric_value(row, numbers[row.figure]);
  } else {
    sample.gauge.value = metric_value(row, numbers[row.figure]);
  }
}

void put_queue_sum(MetricsText& out, const std::string& name, const FigureRow& row,
                   const QueueNumbers& sums) {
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
    out.gauge(name, row.help, metric_value(row, sums[row.figure]));
  }
}

}  // namespace

void put_queue_sums(MetricsText& out, const QueueNumbers& sums) {
  for (const FigureRow& row : kFigureTable) {
    for (const std::string& name : metric_names(row, "")) put_queue_sum(out, name, row, sums);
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
      out.counter(
          stem + "_" + death_reason_name(reason) + "_total", row.help,
          as_double(sums.of_reason(row.figure, reason)),
          {{"queue_type", "rabbit_classic_queue"}, {"dead_letter_strategy", "at_most_once"}});
    }
  }
}

std::vector<MetricSeries> queue_series(const QueueRows& queues, const std::string& infix) {
  std::vector<MetricSeries> out;
  for (const FigureRow& row : kFigureTable) {
    for (std::string& name : metric_names(row, infix)) {
      const bool of_retries = name == row.retry_metric;
      const auto add = [queues, &row, of_retries](size_t index,
                                                  std::vector<prometheus::ClientMetric>& samples) {
        const QueueInfo& queue = (*queues)[index];
        if (!of_retries || has_retry_metrics(queue)) add_queue_samples(row, queue, samples);
      };
      out.push_back({std::move(name), row.help, metric_type(row), queues->size(), add});
    }
  }
  return out;
}

}  // namespace tarry::http
