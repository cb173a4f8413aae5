#pragma once

#include <cstdint>
#include <functional>
#include <initializer_list>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "http/server/message.h"

// Prometheus' text format. 100,000 queues have 200 MB of samples, so these are sent in pieces.
namespace tarry::http {

enum class MetricType : uint8_t { counter, gauge, histogram };
/// Appends the two lines that begin a family.
void write_family_header(std::string& text, std::string_view name, const char* help,
                         MetricType type);

/// The answer that a scrape gets.
Response metrics_response(std::string text);

using MetricLabels = std::initializer_list<std::pair<std::string_view, std::string_view>>;
/// Returns labels as a sample has them, without the braces: vhost="/",queue="orders".
std::string metric_labels(MetricLabels labels);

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
  MetricType type;
  size_t rows;  // how many objects there are
  /// Writes the samples of one object: one, none, or several. It holds what it refers to.
  std::function<void(size_t row, SampleWriter& out)> add;
};

/// Answers with `head`, which has whole families, followed by the series. Other requests are
/// served in between. A series without samples is left out.
void send_metrics(Responder responder, std::string head, std::vector<MetricSeries> series);

}  // namespace tarry::http
