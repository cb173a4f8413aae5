#pragma once

#include <prometheus/metric_type.h>

#include <cstdint>
#include <functional>
#include <initializer_list>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "http/server/message.h"

// Metrics with a sample for each of many objects. 100,000 queues have 200 MB of them, so they are
// formatted here instead of by the Prometheus library, and sent in pieces.
namespace tarry::http {

/// The answer that a scrape gets.
Response metrics_response(std::string text);

/// Returns labels as a sample has them, without the braces: vhost="/",queue="orders".
std::string metric_labels(
    std::initializer_list<std::pair<std::string_view, std::string_view>> labels);

/// Appends the samples of one family to a text. `labels` come from metric_labels().
class SampleWriter {
 public:
  SampleWriter(std::string_view name, std::string& text) : name_(name), text_(text) {}

  void sample(std::string_view labels, double value) { line("", labels, value); }
  /// `counts` has the count of each bucket alone, and one more for the values above all bounds.
  void histogram(std::string_view labels, std::span<const double> bounds,
                 std::span<const uint64_t> counts, double sum);

 private:
  void line(std::string_view suffix, std::string_view labels, double value);

  const std::string_view name_;
  std::string& text_;
};

/// A family of samples over many objects.
struct MetricSeries {
  std::string name;
  const char* help;  // static
  prometheus::MetricType type;
  size_t rows;  // how many objects there are
  /// Writes the samples of one object: one, none, or several. It holds what it refers to.
  std::function<void(size_t row, SampleWriter& out)> add;
};

/// Answers with `head`, which has whole families, followed by the series. Other requests are
/// served in between. A series without samples is left out.
void send_metrics(Responder responder, std::string head, std::vector<MetricSeries> series);

}  // namespace tarry::http
