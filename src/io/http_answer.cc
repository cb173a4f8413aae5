#include "io/http_answer.h"

namespace tarry {

HttpAnswerReader::HttpAnswerReader(size_t body_bytes_max) : body_bytes_max_(body_bytes_max) {
  begin();
}

void HttpAnswerReader::begin() {
  constexpr uint32_t kHeaderBytesMax = 32 << 10;
  http_.emplace();
  http_->header_limit(kHeaderBytesMax);
  http_->body_limit(UINT64_MAX);  // A stream has no end, so feed() sets limits.
}

std::string HttpAnswerReader::feed(std::string_view bytes) {
  constexpr char kTooLarge[] = "the answer is too large";
  constexpr size_t kStatusEnd = sizeof "HTTP/1.1 200" - 1, kInterimAnswersMax = 100;
  received_ += bytes;
  while (!received_.empty() && !done()) {
    // Small servers leave out the space after the status, which Beast insists on.
    if (!has_header() && received_.starts_with("HTTP/1.") && received_.find('\r') == kStatusEnd)
      received_.insert(kStatusEnd, " ");
    boost::system::error_code ec;
    const boost::asio::const_buffer unparsed(received_.data(), received_.size());
    received_.erase(0, http_->put(unparsed, ec));
    if (ec == boost::beast::http::error::need_more) break;
    if (ec) return "the answer is not HTTP (" + ec.message() + "); check the scheme and the port";
    if (has_header() && http_->get().result_int() / 100 == 1) {
      begin();
      if (++interim_answers_ > kInterimAnswersMax) return "the server sends only interim answers";
    }
    // The parser stops after the header, before it reserves the announced length.
    if (has_header() && http_->content_length().value_or(0) > body_bytes_max_) return kTooLarge;
  }
  return received_.size() + http_->get().body().size() > body_bytes_max_ ? kTooLarge : "";
}

void HttpAnswerReader::feed_end() {
  boost::system::error_code incomplete;
  if (has_header() && !done() && http_->need_eof()) http_->put_eof(incomplete);
}

bool HttpAnswerReader::pass_lines(const std::function<bool(std::string_view)>& on_line) {
  if (!has_header() || http_->get().result_int() != 200) return true;
  std::string& body = http_->get().body();
  size_t begin = 0;
  for (size_t end = 0; (end = body.find('\n', begin)) != std::string::npos; begin = end + 1) {
    if (end > begin && !on_line(std::string_view(body).substr(begin, end - begin))) return false;
  }
  body.erase(0, begin);
  return true;
}

HttpClient::Answer HttpAnswerReader::take() {
  auto& message = http_->get();
  return {message.result_int(), std::move(message.body()),
          (message.version() == 10 ? "HTTP/1.0 " : "HTTP/1.1 ") +
              std::to_string(message.result_int()) + " " + std::string(message.reason()),
          std::string(message[boost::beast::http::field::retry_after])};
}

}  // namespace tarry
