#pragma once

#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "http/metrics/metrics_series.h"

namespace tarry::http {

/// Families of samples in Prometheus' text form. A family is named when first used; its samples
/// keep together.
class MetricsText {
 public:
  using Labels = MetricLabels;

  void counter(const std::string& name, const char* help, double value, Labels labels = {});
  void gauge(const std::string& name, const char* help, double value, Labels labels = {});
  /// `counts`: of each bucket alone, the last one is of what is above all bounds; as long as
  /// `bounds` and one more.
  void histogram(const std::string& name, const char* help, const std::vector<double>& bounds,
                 const std::vector<uint64_t>& counts, double sum, Labels labels = {});
  std::string text() const;

 private:
  SampleWriter family(const std::string& name, const char* help, MetricType type);

  std::vector<std::string> families_;
  std::unordered_map<std::string, size_t> places_;
};

}  // namespace tarry::http
