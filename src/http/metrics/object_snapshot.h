#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "http/metrics/metric_selection.h"
#include "http/metrics/metrics_series.h"

namespace tarry::http {

/// A metric that has one sample for each object of a kind, such as each channel.
template <class Object>
struct ObjectMetric {
  MetricGroups groups;
  const char* name;  // without the prefix; only that of a counter ends with _total
  const char* help;
  uint64_t (*read)(const Object&);

  bool is_counter() const { return std::string_view(name).ends_with("_total"); }
};

/// Copies the labels and the selected values of many objects, so that a scrape can format them
/// piece by piece while the objects change. One thread at a time uses it.
template <class Object>
class ObjectSnapshot {
 public:
  /// `metrics` must be static.
  ObjectSnapshot(std::span<const ObjectMetric<Object>> metrics, const MetricSelection& selection) {
    for (const ObjectMetric<Object>& metric : metrics) {
      if (selection.wants(metric.groups)) selected_.push_back(&metric);
    }
  }

  /// Reports whether the scrape selects any of the metrics.
  bool wanted() const { return !selected_.empty(); }

  void add(std::string labels, const Object& object) {
    rows_->labels.push_back(std::move(labels));
    for (const auto* metric : selected_) rows_->values.push_back(metric->read(object));
  }

  /// Appends one series for each selected metric. The series keep the copies alive.
  void append_series(const std::string& prefix, std::vector<MetricSeries>& out) const {
    const size_t width = selected_.size();
    for (size_t column = 0; column < width; ++column) {
      const ObjectMetric<Object>& metric = *selected_[column];
      const auto type = metric.is_counter() ? MetricType::counter : MetricType::gauge;
      out.push_back({prefix + metric.name, metric.help, type, rows_->labels.size(),
                     [rows = rows_, width, column](size_t row, SampleWriter& samples) {
                       samples.sample(rows->labels[row],
                                      as_double(rows->values[row * width + column]));
                     }});
    }
  }

 private:
  struct Rows {
    std::deque<std::string> labels;
    std::deque<uint64_t> values;  // row after row
  };

  std::vector<const ObjectMetric<Object>*> selected_;
  std::shared_ptr<Rows> rows_ = std::make_shared<Rows>();
};

}  // namespace tarry::http
