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

/// Formats a value with 16 significant digits.
std::string_view metric_number(double value, NumberText& text) {
  char *const begin = text.data(), *const end = begin + text.size();
  // Nearly all values are integers, which are much faster to format.
  if (value >= 0 && value < 1e15) {
    const auto whole = static_cast<int64_t>(value);
    if (static_cast<double>(whole) == value) return {begin, std::to_chars(begin, end, whole).ptr};
  }
  return {begin, std::to_chars(begin, end, value, std::chars_format::general, 16).ptr};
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
    std::string header;
    write_family_header(header, series.name, series.help, series.type);
    text.insert(before, header);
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

void write_family_header(std::string& text, std::string_view name, const char* help,
                         MetricType type) {
  constexpr std::string_view kTypes[] = {" counter\n", " gauge\n", " histogram\n"};
  text.append("# HELP ").append(name).append(" ").append(help);
  text.append("\n# TYPE ").append(name).append(kTypes[static_cast<size_t>(type)]);
}

std::string metric_labels(MetricLabels labels) {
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
  const size_t size = before + name_.size() + suffix.size() + labels.size() + number.size() + 4;
  text_.resize_and_overwrite(size, [&](char* text, size_t) {
    char* at = text + before;
    at += name_.copy(at, name_.size());
    at += suffix.copy(at, suffix.size());
    if (!labels.empty()) {
      *at++ = '{';
      at += labels.copy(at, labels.size());
      *at++ = '}';
    }
    *at++ = ' ';
    at += number.copy(at, number.size());
    *at++ = '\n';
    return static_cast<size_t>(at - text);
  });
}

void SampleWriter::histogram(std::string_view labels, std::span<const double> bounds,
                             std::span<const uint64_t> counts, double sum) {
  const uint64_t count = std::accumulate(counts.begin(), counts.end(), uint64_t{0});
  line("_count", labels, static_cast<double>(count));
  line("_sum", labels, sum);
  std::string with_bound = std::string(labels) + (labels.empty() ? "le=\"" : ",le=\"");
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
