#include "http/metrics/metrics_text.h"

#include <absl/strings/str_join.h>

namespace tarry::http {

SampleWriter MetricsText::family(const std::string& name, const char* help, MetricType type) {
  constexpr size_t kUsualBytes = 320;
  const auto [place, is_new] = places_.try_emplace(name, families_.size());
  if (is_new) {
    families_.emplace_back().reserve(kUsualBytes);
    write_family_header(families_.back(), name, help, type);
  }
  return {name, families_[place->second]};
}

void MetricsText::counter(const std::string& name, const char* help, double value, Labels labels) {
  family(name, help, MetricType::counter).sample(metric_labels(labels), value);
}

void MetricsText::gauge(const std::string& name, const char* help, double value, Labels labels) {
  family(name, help, MetricType::gauge).sample(metric_labels(labels), value);
}

void MetricsText::histogram(const std::string& name, const char* help,
                            const std::vector<double>& bounds, const std::vector<uint64_t>& counts,
                            double sum, Labels labels) {
  family(name, help, MetricType::histogram).histogram(metric_labels(labels), bounds, counts, sum);
}

std::string MetricsText::text() const { return absl::StrJoin(families_, ""); }

}  // namespace tarry::http
