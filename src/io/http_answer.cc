#include "io/http_answer.h"

#include <charconv>

#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

constexpr char kAnswerTooLarge[] = "the answer is too large";
constexpr char kNotHttp[] = "the answer is not HTTP; check the scheme and the port";

}  // namespace

HttpAnswerReader::HttpAnswerReader(size_t body_bytes_max, HttpClient::OnField on_field)
    : body_bytes_max_(body_bytes_max), on_field_(std::move(on_field)) {
  http_.body_limit(UINT64_MAX);  // A stream has no end, so read_body() sets limits.
}

std::string HttpAnswerReader::feed(std::string_view bytes) {
  while (!bytes.empty() && fault_.empty() && !has_header()) read_header(bytes);
  if (bytes.empty() || !fault_.empty()) return fault_;
  if (done())
    head_.closes = true;
  else
    read_body(bytes);
  return fault_;
}

/// Takes one line, or as much of it as has come.
void HttpAnswerReader::read_header(std::string_view& bytes) {
  constexpr size_t kHeaderBytesMax = 512 << 10, kLineBytesKept = 1024;
  constexpr std::string_view kStart = "http/";
  const std::string_view part = bytes.substr(0, std::min(bytes.find('\n'), bytes.size() - 1) + 1);
  bytes.remove_prefix(part.size());
  received_ += part.substr(0, kLineBytesKept - received_.size());
  const std::string_view line = without_white_space(received_);
  if (head_.status == 0 && !kStart.starts_with(in_lower_case(line.substr(0, kStart.size()))))
    fault_ = kNotHttp;
  if ((header_bytes_ += part.size()) > kHeaderBytesMax) {
    fault_ = "the header of the answer is too large";
    head_ = {};
  }
  if (!fault_.empty() || !part.ends_with('\n')) return;
  if (head_.status == 0)
    read_first_line(line);
  else if (received_.find_first_not_of("\r\n") == std::string::npos)
    end_header();
  else if (line.data() == received_.data())  // Otherwise it continues the field before it.
    read_field(line);
  received_.clear();
}

void HttpAnswerReader::read_first_line(std::string_view line) {
  if (line.empty()) return;  // Some servers add a line end to the answer before.
  const std::string_view rest =
      without_white_space(line.substr(std::min(line.find(' '), line.size())));
  unsigned status = 0;
  std::from_chars(rest.data(), rest.data() + rest.size(), status);
  if (status < 100 || status > 999) {
    fault_ = kNotHttp;
    return;
  }
  head_.status = status;
  head_.first_line = line;
  head_.keeps_alive = line.starts_with("HTTP/1.1");
}

void HttpAnswerReader::read_field(std::string_view line) {
  const size_t colon = line.find(':');
  if (colon == std::string_view::npos) return;
  const std::string name = in_lower_case(without_white_space(line.substr(0, colon)));
  const std::string_view value = without_white_space(line.substr(colon + 1));
  const auto has = [value](const char* word) {
    return in_lower_case(value).find(word) != std::string::npos;
  };
  if (on_field_ && status() != 0) on_field_(name, value);
  if (name == "content-length") {
    uint64_t length = 0;
    const auto [end, error] = std::from_chars(value.data(), value.data() + value.size(), length);
    if (error != std::errc() || end != value.data() + value.size() ||
        head_.length.value_or(length) != length)
      head_.closes = true;
    head_.length = length;
  } else if (name == "transfer-encoding") {
    if (has("chunked")) head_.chunked = true;
  } else if (name == "connection") {
    if (has("close")) head_.closes = true;
    if (has("keep-alive")) head_.keeps_alive = true;
  } else if (name == "retry-after") {
    head_.retry_after = value;
  } else if (name == "cache-control") {
    head_.cache_control.append(value).append(",");
  }
}

void HttpAnswerReader::end_header() {
  if (head_.status < 200) {
    head_ = {};
    return;
  }
  if (head_.status == 204 || head_.status == 304) {
    if (std::exchange(head_.chunked, false) || head_.length > 0U) head_.closes = true;
    head_.length = 0;
  }
  if (head_.chunked == head_.length.has_value()) head_.closes = true;
  std::string tidy = "HTTP/1.1 200 OK\r\n";
  if (head_.chunked)
    tidy += "Transfer-Encoding: chunked\r\n";
  else if (head_.length && *head_.length <= body_bytes_max_)  // Beast would reserve any length.
    tidy += "Content-Length: " + std::to_string(*head_.length) + "\r\n";
  tidy += "\r\n";
  boost::system::error_code never;
  http_.put(boost::asio::const_buffer(tidy.data(), tidy.size()), never);
}

void HttpAnswerReader::read_body(std::string_view bytes) {
  received_ += bytes;
  while (!received_.empty() && !done()) {
    boost::system::error_code ec;
    received_.erase(0,
                    http_.put(boost::asio::const_buffer(received_.data(), received_.size()), ec));
    if (ec == boost::beast::http::error::need_more) break;
    if (!ec) continue;
    fault_ = "the body of the answer is malformed (" + ec.message() + ")";
    return;
  }
  if (!received_.empty() && done()) head_.closes = true;
  const bool announced = !head_.chunked && head_.length > body_bytes_max_;
  if (announced || received_.size() + http_.get().body().size() > body_bytes_max_)
    fault_ = kAnswerTooLarge;
}

void HttpAnswerReader::feed_end() {
  if (status() != 0 && !has_header()) {
    head_.chunked = true;  // The status counts, but the answer can never be done.
    head_.closes = true;
    end_header();
  }
  boost::system::error_code incomplete;
  if (has_header() && !done() && !head_.chunked && !head_.length) http_.put_eof(incomplete);
}

bool HttpAnswerReader::pass_lines(const std::function<bool(std::string_view)>& on_line) {
  if (status() != 200) return true;
  std::string& body = http_.get().body();
  size_t begin = 0;
  for (size_t end = 0; (end = body.find('\n', begin)) != std::string::npos; begin = end + 1) {
    if (end > begin && !on_line(std::string_view(body).substr(begin, end - begin))) return false;
  }
  body.erase(0, begin);
  return true;
}

bool HttpAnswerReader::pass_bytes(const std::function<bool(std::string_view)>& on_bytes) {
  std::string& body = http_.get().body();
  if (status() != 200 || body.empty()) return true;
  const bool goes_on = on_bytes(body);
  body.clear();
  return goes_on;
}

HttpClient::Answer HttpAnswerReader::take() {
  return {head_.status, std::move(http_.get().body()), std::move(head_.first_line),
          std::move(head_.retry_after), std::move(head_.cache_control)};
}

}  // namespace tarry
