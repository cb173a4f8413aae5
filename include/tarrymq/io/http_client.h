#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "tarrymq/io/dialer.h"

namespace tarry {

class HttpAnswerReader;

/// An HTTP/1.1 connection for one request at a time. It connects when the
/// first request is made. Its owner limits the time, and destroys it after a failure.
class HttpClient {
 public:
  struct Answer {
    unsigned status = 0;
    std::string body;
    std::string first_line{}, retry_after{}, cache_control{};
  };
  /// Gets a field of the answer's header, with its name in lower case.
  using OnField = std::function<void(const std::string& name, std::string_view value)>;
  struct Post {
    std::string path, headers, body;  // Each header ends with CR LF.
    std::function<void(Result<Answer, std::string>)> done;
    /// If it is set, it gets the lines of a successful answer as they arrive. It returns false to
    /// end the request, and must not destroy the connection.
    std::function<bool(std::string_view)> on_line;
    /// The answer counts once its header has come, and may have only the start of its body.
    bool status_only = false;
    std::string method = "POST";
    size_t answer_bytes_max = size_t{8} << 20;
    /// Does the same as `on_line`, with the bytes as they are.
    std::function<bool(std::string_view)> on_bytes{};
    OnField on_field{};
    /// It follows each write and read, with the bytes so far and their total, or 0 if that is not
    /// known. Bytes that a stream has passed on do not count.
    std::function<void(uint64_t done, uint64_t total)> on_progress{};
  };

  HttpClient(EventLoop& loop, DialTarget server);
  ~HttpClient();

  void post(Post request);
  /// Reports whether it has begun to write the latest request.
  bool may_have_sent() const { return may_have_sent_; }
  /// Reports whether it has no connection because the checks of addresses allow none.
  bool was_forbidden() const { return dialer_ && dialer_->was_forbidden(); }
  /// Reports whether the last answer was complete and the server still keeps the connection open.
  bool is_reusable();
  /// Reports what the last answer has said about that.
  bool keeps_alive() const { return keep_alive_; }
  /// Reports whether the server closed a kept connection instead of answering the latest request.
  bool was_stale() const { return was_stale_; }
  /// Ends a request that has had its time. If `status_only` is set, a header counts as the answer.
  void give_up(const std::string& why);

 private:
  void begin_request();
  void write_request();
  void read_answer();
  void finish_if_answered();
  void finish(Result<Answer, std::string> result);

  EventLoop& loop_;
  const DialTarget server_;
  std::optional<Dialer> dialer_;
  SocketStream stream_;
  std::optional<SocketWatch> watch_;
  Post request_;
  std::string unsent_;  // A large body follows it, and stays in the request until then.
  size_t sent_bytes_ = 0;
  std::unique_ptr<HttpAnswerReader> reader_;
  std::string fault_;  // why no more of the answer can be read
  std::optional<LoopTimer> body_deadline_;
  bool writing_ = false, answered_early_ = false;
  bool may_have_sent_ = false, keep_alive_ = false, ever_heard_ = false, heard_ = false,
       was_stale_ = false;
};

}  // namespace tarry
