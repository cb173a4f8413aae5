#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "tarrymq/io/connector.h"
#include "tarrymq/io/socket_stream.h"
#include "tarrymq/io/tls.h"

namespace tarry {

/// An HTTP/1.1 connection for one request at a time. It connects when the
/// first request is made. Its owner limits the time, and destroys it after a failure.
class HttpClient {
 public:
  struct Answer {
    unsigned status = 0;
    std::string body;
  };
  struct Post {
    std::string path, headers, body;  // Each header ends with CR LF.
    std::function<void(Result<Answer, std::string>)> done;
    /// If it is set, it gets the lines of a successful answer as they arrive. It returns false to
    /// end the request, and must not destroy the connection.
    std::function<bool(std::string_view)> on_line;
  };
  /// What the caller adds to the text of a failure that has this likely cause.
  struct Advice {
    const char *needs_no_tls, *needs_tls, *untrusted_server, *untrusted_client;
  };

  /// `tls` is null for a connection without TLS.
  HttpClient(EventLoop& loop, HostPort where, TlsContext::Made tls, int64_t connect_timeout_ms,
             const Advice& advice);
  ~HttpClient();

  void post(Post request);
  /// Reports whether it has begun to write the latest request.
  bool may_have_sent() const { return may_have_sent_; }
  /// Reports whether the last answer was complete and the server still keeps the connection open.
  bool is_reusable();

 private:
  struct Parser;

  void on_connected(Descriptor socket);
  void go_on_with_tls();
  void write_request();
  void read_answer();
  /// These return "" or what is wrong.
  std::string parse_received();
  std::string pass_lines();
  void finish(Result<Answer, std::string> result);

  EventLoop& loop_;
  const HostPort where_;
  const TlsContext::Made tls_;
  const int64_t connect_timeout_ms_;
  const Advice advice_;
  std::optional<Connector> connector_;
  SocketStream stream_;
  std::optional<SocketWatch> watch_;
  Post request_;
  std::string unsent_, received_;
  std::unique_ptr<Parser> parser_;
  bool may_have_sent_ = false, keep_alive_ = false, ever_heard_ = false;
};

}  // namespace tarry
