#pragma once

#include <atomic>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/steady_timer.hpp>
#include <boost/beast/core/flat_buffer.hpp>
#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/string_body.hpp>
#include <chrono>
#include <functional>
#include <list>
#include <memory>
#include <mutex>
#include <optional>
#include <unordered_set>

#include "http/server/handshake_turns.h"
#include "http/server/http_stream.h"
#include "http/server/message.h"
#include "tarrymq/http/management_server.h"
#include "tarrymq/runtime/task.h"

namespace tarry::http {

class HttpConnection;
using Time = std::chrono::steady_clock::time_point;

/// What all connections of a server share. Held by each of them, so that a late answer finds
/// something to be dropped by. Server's thread, but for post().
struct Core {
  Core(const HttpSettings& s, Api& a) : settings(s), api(a) {}

  const HttpSettings settings;
  Api& api;
  boost::asio::io_context io{1};
  std::unordered_set<HttpConnection*> connections;
  /// Of these, who keeps us waiting (for a handshake, a request, or that an answer is taken): since
  /// when is their order. When there are too many, the first makes room for a new one.
  std::list<HttpConnection*> waited_for;
  HandshakeTurns handshakes{io};
  bool stopping = false;
  uint64_t body_bytes_reserved = 0;  // of large bodies being read

  /// Has every connection check its time limits by then. One timer serves them all, because a timer
  /// for each read and write would cost a system call.
  void check_at(Time due);
  /// Lets the io_context run out of work.
  void end_checks();
  /// Any thread. After close() it drops `work`.
  void post(std::function<void()> work);
  /// The same for the next step of a request, which need not wait for others.
  void post_step(Task step);
  /// Any thread: the last holder of a connection let go of it. Destroyed on the server's thread, or
  /// here after close().
  void dispose(HttpConnection* connection);
  /// No more posts; what was posted is dropped, so that nothing in the io_context holds this core.
  void close();

 private:
  std::mutex mutex_;
  bool closed_ = false;
  boost::asio::steady_timer check_timer_{io};
  Time next_check_ = Time::max();  // It is the smallest time after end_checks().
};

/// One client: reads a request, admits it, reads its body, has it served, writes the answer, and
/// again. One request at a time; what a pipelining client sends ahead waits in the buffer. Server's
/// thread. Kept alive by its pending operation, or by the responder that owes the answer.
class HttpConnection : public std::enable_shared_from_this<HttpConnection> {
 public:
  /// `tls` is null without TLS, and `passed` is null if this server has accepted the client itself.
  static void begin(Socket socket, std::shared_ptr<Core> core, const TlsContext* tls,
                    const PassedClient* passed);
  ~HttpConnection();

  /// Closes now if nothing is being answered, else behind the answer.
  void finish();
  void abort();
  /// Closes the connection if it is overdue or its client has left. Returns when to check again.
  Time check(Time now);
  const std::string& via_node() const { return via_node_; }

 private:
  HttpConnection(Socket socket, std::shared_ptr<Core> core, const TlsContext* tls);
  struct Reply;  // the Responder's sink

  void start(const PassedClient* passed);
  void read_proxy_header();
  void begin_http();
  void shake_hands();
  void wait_for_request();
  void read_head();
  void parse_head(size_t parsed_bytes);
  void on_head(boost::system::error_code ec);
  void on_admitted(std::optional<Response> refusal, Caller caller);
  void read_body();
  void on_body(boost::system::error_code ec);
  uint64_t body_bytes_max() const;
  bool reserve_body();
  void release_body();
  void send_continue();
  void expire_after(std::chrono::steady_clock::duration time);
  void refuse_malformed(boost::system::error_code ec);
  void respond(Response response);
  void respond_after_delay(Response response);
  void write_piece(Response piece);
  void on_piece_written(boost::system::error_code ec);
  void watch_for_hang_up();
  void give_up_place();
  void on_written();
  void close_gently();
  void end_gently();
  void throw_away();
  /// In Core::waited_for, at its end; or not in it.
  void keeps_us_waiting();
  void keeps_us_waiting_no_more();

  std::shared_ptr<Core> core_;
  HttpStream stream_;
  boost::beast::flat_buffer buffer_;
  std::optional<boost::beast::http::request_parser<boost::beast::http::string_body>> parser_;
  std::shared_ptr<Request> request_;
  std::optional<Response> refusal_;  // to be sent once the (small) body is out of the way
  std::string before_body_, body_;   // of the answer or piece that is being written
  std::function<void(Responder)> rest_;  // makes the next piece
  std::chrono::steady_clock::duration write_time_left_{};
  std::shared_ptr<void> held_place_;  // Responder::hold
  Time deadline_ = Time::max(), hang_up_check_ = Time::max();
  std::atomic<bool> abandoned_{false};          // Any thread may read it.
  std::list<HttpConnection*>::iterator place_;  // in Core::waited_for; its end: none
  std::string peer_host_;                       // the client's, by what its proxy says
  std::string via_node_;
  std::optional<boost::asio::steady_timer> delay_;  // of a response
  uint64_t reserved_ = 0;
  bool peer_loopback_ = false;
  bool head_only_ = false;
  bool knows_chunks_ = false;  // HTTP/1.0 does not
  bool in_pieces_ = false;     // the header of a long answer has been sent
  bool keep_alive_ = false;
  bool busy_ = false;  // a request has begun
};

}  // namespace tarry::http
