#include "http/server/http_connection.h"

#include <poll.h>

// How a connection ends, and which one does when there are too many.

namespace tarry::http {

namespace asio = boost::asio;
using boost::system::error_code;
using Milliseconds = std::chrono::milliseconds;

HttpConnection::~HttpConnection() {
  release_body();
  keeps_us_waiting_no_more();
}

void HttpConnection::finish() {
  keep_alive_ = false;
  if (!busy_) abort();
}

void HttpConnection::abort() {
  keeps_us_waiting_no_more();
  error_code ignored;  // closing what is closed is no news
  (void)stream_.socket().shutdown(asio::ip::tcp::socket::shutdown_both, ignored);
  stream_.close();
  if (delay_) delay_->cancel();
  if (held_place_) abandoned_ = true;
  give_up_place();
}

void HttpConnection::give_up_place() {
  hang_up_check_.reset();
  held_place_.reset();
}

/// A client that has only ended its own direction looks like one that has left. The first check
/// therefore comes late enough for most answers.
void HttpConnection::watch_for_hang_up() {
  hang_up_check_.emplace(core_->io, Milliseconds(core_->settings.hang_up_check_ms));
  hang_up_check_->async_wait([self = shared_from_this()](error_code ec) {
    if (ec || !self->held_place_) return;
    // Once the answer has begun, a client that has left resets the connection.
    const bool begun = !self->request_;
    pollfd state{self->stream_.socket().native_handle(), begun ? short{0} : short{POLLRDHUP}, 0};
    if (state.fd < 0 || ::poll(&state, 1, 0) > 0) return self->abort();
    self->watch_for_hang_up();
  });
}

void HttpConnection::keeps_us_waiting() {
  keeps_us_waiting_no_more();
  // Closing it a second time would free no descriptor for a new connection.
  if (!stream_.socket().is_open()) return;
  place_ = core_->waited_for.insert(core_->waited_for.end(), this);
}

void HttpConnection::keeps_us_waiting_no_more() {
  if (place_ == core_->waited_for.end()) return;
  core_->waited_for.erase(place_);
  place_ = core_->waited_for.end();
}

void HttpConnection::close_gently() {
  if (!stream_.has_tls()) return end_gently();
  stream_.expires_after(Milliseconds(1000));
  stream_.async_shutdown([self = shared_from_this()](error_code) {
    self->end_gently();
  });  // an answer is not owed to us
}

/// The peer may still be sending a body that nobody reads: closing at once would reset the
/// connection and could take the answer with it. So: no more from us, and what comes is thrown away
/// for a moment, however much that is.
void HttpConnection::end_gently() {
  error_code ec;
  (void)stream_.socket().shutdown(asio::ip::tcp::socket::shutdown_send, ec);
  if (ec) return abort();
  stream_.expires_after(Milliseconds(1000));
  throw_away();
}

void HttpConnection::throw_away() {
  if (core_->stopping) return abort();
  busy_ = false;
  buffer_.consume(buffer_.size());
  stream_.async_read_raw(buffer_.prepare(16384),
                         [self = shared_from_this()](error_code read_error, size_t) {
                           if (read_error) return self->abort();
                           self->throw_away();
                         });
}

}  // namespace tarry::http
