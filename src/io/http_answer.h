#pragma once

#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/string_body.hpp>
#include <optional>

#include "tarrymq/io/http_client.h"

namespace tarry {

/// Parses one answer of an HTTP server, and skips interim ones. It does no I/O. Servers write
/// headers that Beast refuses and curl accepts, so Beast gets a tidy one with what the body needs.
class HttpAnswerReader {
 public:
  explicit HttpAnswerReader(size_t body_bytes_max, HttpClient::OnField on_field = {});

  /// Returns "" or what is wrong. After a fault or the end of the answer, it drops the bytes.
  std::string feed(std::string_view bytes);
  /// The server has closed the connection, which may be the end of the body.
  void feed_end();
  /// Hands the whole lines of a successful answer over. Returns false as soon as `on_line` does.
  bool pass_lines(const std::function<bool(std::string_view)>& on_line);
  /// Does the same with all of the body that has come.
  bool pass_bytes(const std::function<bool(std::string_view)>& on_bytes);

  /// Returns 0 until the first line of the final answer has come.
  unsigned status() const { return head_.status < 200 ? 0 : head_.status; }
  bool has_header() const { return http_.is_header_done(); }
  bool done() const { return http_.is_done(); }
  bool keeps_alive() const { return done() && head_.keeps_alive && !head_.closes; }
  size_t body_bytes() const { return http_.get().body().size(); }
  uint64_t announced_bytes() const { return head_.length.value_or(0); }
  /// It requires a status.
  HttpClient::Answer take();

 private:
  struct Head {
    unsigned status = 0;
    std::string first_line, retry_after, cache_control;
    std::optional<uint64_t> length;
    bool chunked = false, keeps_alive = false;
    bool closes = false;  // The server says so, or it is not certain where the answer ends.
  };

  void read_header(std::string_view& bytes);
  void read_first_line(std::string_view line);
  void read_field(std::string_view line);
  void end_header();
  void read_body(std::string_view bytes);

  const size_t body_bytes_max_;
  const HttpClient::OnField on_field_;
  std::string received_;  // the beginning of a line, or what Beast has not taken yet
  std::string fault_;
  size_t header_bytes_ = 0;  // with those of interim answers
  Head head_;
  boost::beast::http::response_parser<boost::beast::http::string_body> http_;
};

}  // namespace tarry
