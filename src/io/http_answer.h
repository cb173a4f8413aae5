#pragma once

#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/string_body.hpp>
#include <optional>

#include "tarrymq/io/http_client.h"

namespace tarry {

/// Parses one answer of an HTTP server, and skips interim ones. It does no I/O.
class HttpAnswerReader {
 public:
  explicit HttpAnswerReader(size_t body_bytes_max);

  /// Returns "" or what is wrong.
  std::string feed(std::string_view bytes);
  /// The server has closed the connection, which may be the end of the body.
  void feed_end();
  /// Hands the whole lines of a successful answer over. Returns false as soon as `on_line` does.
  bool pass_lines(const std::function<bool(std::string_view)>& on_line);

  bool has_header() const { return http_->is_header_done(); }
  bool done() const { return http_->is_done(); }
  bool keeps_alive() const { return done() && http_->keep_alive() && received_.empty(); }
  /// It requires has_header().
  HttpClient::Answer take();

 private:
  void begin();

  const size_t body_bytes_max_;
  std::string received_;
  size_t interim_answers_ = 0;
  std::optional<boost::beast::http::response_parser<boost::beast::http::string_body>> http_;
};

}  // namespace tarry
