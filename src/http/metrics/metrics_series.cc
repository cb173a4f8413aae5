#include "http/metrics/metrics_series.h"

#include <fmt/core.h>

#include <algorithm>
#include <array>
#include <charconv>
#include <memory>
#include <numeric>

#include "tarrymq/runtime/utf8.h"

namespace tarry::http {
namespace {

using NumberText = std::array<char, 32>;

/// Formats a value as the Prometheus library does, with 16 significant digits.
std::string_view metric_number(double value, NumberText& text) {
  char *const begin = text.data(), *const end = begin + text.size();
  // Nearly all values are integers, which are much faster to format.
  if (value >= 0 && value < 1e15) {
    const auto whole = static_cast<int64_t>(value);
    if (static_cast<double>(whole) == value) return {begin, std::to_chars(begin, end, whole).ptr};
  }
  return {begin, std::to_chars(begin, end, value, std::chars_format::general, 16).ptr};
}

std::string family_header(const MetricSeries& series) {
  const char* type = series.type == prometheus::MetricType::Counter     ? "counter"
                     : series.type == prometheus::MetricType::Histogram ? "histogram"
                                                                        : "gauge";
  return "# HELP " + series.name + ' ' + series.help + "\n# TYPE " + series.name + ' ' + type +
         '\n';
}

/// Prometheus refuses a whole scrape for one value that is not UTF-8. Such a value therefore shows
/// its bytes above 127 as \xNN, which also keeps different values apart.
void append_label_value(std::string_view value, std::string& text) {
  const bool valid = is_utf8(value);
  for (const char c : value) {
    const auto byte = static_cast<unsigned char>(c);
    if (!valid && byte >= 0x80) {
      text += fmt::format(R"(\\x{:02x})", byte);
      continue;
    }
    if (c == '\\' || c == '"' || c == '\n') text += '\\';
    text += c == '\n' ? 'n' : c;
  }
}

/// Writes the text of a scrape.
class ScrapeWriter {
 public:
  explicit ScrapeWriter(std::vector<MetricSeries> series)
      : series_(std::make_shared<const std::vector<MetricSeries>>(std::move(series))) {}

  /// A BodyWriter.
  bool operator()(std::string& text) {
    const size_t full = text.size() + kSliceBytes;
    for (size_t rows = 0; !done() && rows < kRowsPerSlice && text.size() < full; ++rows) {
      const MetricSeries& series = (*series_)[at_];
      if (row_ < series.rows) {
        write_row(series, text);
      } else {
        ++at_;
        row_ = 0;
        has_header_ = false;
      }
    }
    return !done();
  }

 private:
  static constexpr size_t kSliceBytes = kPieceBytes / 4, kRowsPerSlice = 3000;

  bool done() const { return at_ == series_->size(); }

  void write_row(const MetricSeries& series, std::string& text) {
    const size_t before = text.size();
    SampleWriter out(series.name, text);
    series.add(row_++, out);
    if (has_header_ || text.size() == before) return;
    text.insert(before, family_header(series));
    has_header_ = true;
  }

  std::shared_ptr<const std::vector<MetricSeries>> series_;
  size_t at_ = 0, row_ = 0;
  bool has_header_ = false;
};

}  // namespace

Response metrics_response(std::string text) {
  return Response::text(std::move(text), "text/plain; version=0.0.4; charset=utf-8");
}

std::string metric_labels(
    std::initializer_list<std::pair<std::string_view, std::string_view>> labels) {
  size_t size = 0;
  for (const auto& [name, value] : labels) size += name.size() + value.size() + 4;
  std::string text;
  text.reserve(size);
  for (const auto& [name, value] : labels) {
    if (!text.empty()) text += ',';
    text.append(name).append("=\"");
    append_label_value(value, text);
    text += '"';
  }
  return text;
}

void SampleWriter::line(std::string_view suffix, std::string_view labels, double value) {
  NumberText digits;
  const std::string_view number = metric_number(value, digits);
  const size_t before = text_.size();
  text_.resize(before + name_.size() + suffix.size() + labels.size() + number.size() + 4);
  char* at = std::ranges::copy(name_, text_.data() + before).out;
  at = std::ranges::copy(suffix, at).out;
  *at++ = '{';
  at = std::ranges::copy(labels, at).out;
  *at++ = '}';
  *at++ = ' ';
  *std::ranges::copy(number, at).out = '\n';
}

void SampleWriter::histogram(std::string_view labels, std::span<const double> bounds,
                             std::span<const uint64_t> counts, double sum) {
  const uint64_t count = std::accumulate(counts.begin(), counts.end(), uint64_t{0});
  line("_count", labels, static_cast<double>(count));
  line("_sum", labels, sum);
  std::string with_bound = std::string(labels) + ",le=\"";
  const size_t shared = with_bound.size();
  uint64_t so_far = 0;
  for (size_t i = 0; i < counts.size(); ++i) {
    so_far += counts[i];
    NumberText digits;
    with_bound.resize(shared);
    with_bound.append(i < bounds.size() ? metric_number(bounds[i], digits) : "+Inf") += '"';
    line("_bucket", with_bound, static_cast<double>(so_far));
  }
}

void send_metrics(Responder responder, std::string head, std::vector<MetricSeries> series) {
  send_in_pieces(responder, metrics_response(std::move(head)), ScrapeWriter(std::move(series)));
}

}  // namespace tarry::http
