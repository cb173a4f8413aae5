#include "http/metrics_series.h"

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
  constexpr std::string_view kHexDigits = "0123456789abcdef";
  const bool valid = is_utf8(value);
  for (const char c : value) {
    const auto byte = static_cast<unsigned char>(c);
    if (!valid && byte >= 0x80) {
      text.append(R"(\\x)");
      text += kHexDigits[byte >> 4];
      text += kHexDigits[byte & 0xf];
      continue;
    }
    if (c == '\\' || c == '"' || c == '\n') text += '\\';
    text += c == '\n' ? 'n' : c;
  }
}

struct Scrape {
  std::string head;
  std::vector<MetricSeries> series;
};

/// One pass over the text of a scrape.
class ScrapePass {
 public:
  explicit ScrapePass(std::shared_ptr<const Scrape> scrape) : scrape_(std::move(scrape)) {}

  bool done() const { return head_written_ && at_ == scrape_->series.size(); }

  /// Appends the next piece, which takes less than a millisecond. It may be empty.
  void write_piece(std::string& text) {
    if (!std::exchange(head_written_, true)) text += scrape_->head;
    for (size_t rows = 0; !done() && rows < kRowsPerPiece && text.size() < kPieceBytes; ++rows) {
      const MetricSeries& series = scrape_->series[at_];
      if (row_ < series.rows) {
        write_row(series, text);
      } else {
        ++at_;
        row_ = 0;
        has_header_ = false;
      }
    }
  }

 private:
  static constexpr size_t kPieceBytes = 256 << 10, kRowsPerPiece = 3000;

  void write_row(const MetricSeries& series, std::string& text) {
    const size_t before = text.size();
    SampleWriter out(series.name, text);
    series.add(row_++, out);
    if (has_header_ || text.size() == before) return;
    text.insert(before, family_header(series));
    has_header_ = true;
  }

  std::shared_ptr<const Scrape> scrape_;
  size_t at_ = 0, row_ = 0;
  bool head_written_ = false, has_header_ = false;
};

/// Measures the text piece by piece, and then answers with a body that writes it again.
class ScrapeTask : public std::enable_shared_from_this<ScrapeTask> {
 public:
  ScrapeTask(Responder responder, std::shared_ptr<const Scrape> scrape)
      : responder_(std::move(responder)), scrape_(std::move(scrape)), measuring_(scrape_) {}

  void go_on() {
    piece_.clear();
    measuring_.write_piece(piece_);
    bytes_ += piece_.size();
    if (!measuring_.done())
      return responder_.go_on_later([self = shared_from_this()] { self->go_on(); });
    if (bytes_ == piece_.size()) return responder_.send(metrics_response(std::move(piece_)));
    Response response = metrics_response("");
    response.long_body.bytes = bytes_;
    response.long_body.write_piece = [pass = ScrapePass(scrape_)](std::string& text) mutable {
      while (text.empty() && !pass.done()) pass.write_piece(text);
    };
    responder_.send(std::move(response));
  }

 private:
  const Responder responder_;
  const std::shared_ptr<const Scrape> scrape_;
  ScrapePass measuring_;
  std::string piece_;
  uint64_t bytes_ = 0;
};

}  // namespace

Response metrics_response(std::string text) {
  Response response;
  response.content_type = "text/plain; version=0.0.4; charset=utf-8";
  response.body = std::move(text);
  return response;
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
  auto scrape = std::make_shared<const Scrape>(Scrape{std::move(head), std::move(series)});
  std::make_shared<ScrapeTask>(std::move(responder), std::move(scrape))->go_on();
}

}  // namespace tarry::http
