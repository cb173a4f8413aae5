#include "http/server/http_stream.h"

#include <boost/asio/ssl/stream.hpp>
#include <boost/asio/write.hpp>
#include <new>

namespace tarry::http {

/// The socket as the TLS stream sees it.
struct HttpStream::SocketBelowTls {
  using executor_type = Socket::executor_type;
  using lowest_layer_type = Socket::lowest_layer_type;

  executor_type get_executor() noexcept { return owner.socket().get_executor(); }
  lowest_layer_type& lowest_layer() noexcept { return owner.socket(); }

  template <class Handler>
  void async_read_some(boost::asio::mutable_buffer buffer, Handler&& handler) {
    Transferred done = copyable(std::forward<Handler>(handler));
    if (in_handshake) done = in_turn(std::move(done));
    owner.async_read_raw(buffer, std::move(done));
  }
  template <class Handler>
  void async_write_some(boost::asio::const_buffer buffer, Handler&& handler) {
    owner.socket().async_write_some(buffer, copyable(std::forward<Handler>(handler)));
  }

  /// The handlers of Asio can only be moved, which std::function does not allow.
  template <class Handler>
  static Transferred copyable(Handler&& handler) {
    return [kept = std::make_shared<std::decay_t<Handler>>(std::forward<Handler>(handler))](
               boost::system::error_code ec, size_t n) { (*kept)(ec, n); };
  }

  /// TLS computes the next step of a handshake as soon as it gets the bytes, so they wait for a
  /// turn.
  Transferred in_turn(Transferred done) {
    return [this, done = std::move(done)](boost::system::error_code ec, size_t n) {
      if (ec) return done(ec, n);
      turns.take([this, done, n] {
        // The connection may have been given up in the meantime.
        const bool gone = !owner.socket().is_open();
        done(gone ? make_error_code(boost::asio::error::operation_aborted)
                  : boost::system::error_code(),
             n);
      });
    };
  }

  HttpStream& owner;
  HandshakeTurns& turns;
  bool in_handshake = true;
};

struct HttpStream::Tls {
  Tls(HttpStream& owner, const TlsContext& context, HandshakeTurns& turns)
      : socket{owner, turns}, stream(socket, new_session(context)) {}

  static SSL* new_session(const TlsContext& context) {
    SSL* session = SSL_new(context.current().get());
    if (session == nullptr) throw std::bad_alloc();  // the transport drops this connection
    return session;
  }

  SocketBelowTls socket;
  boost::asio::ssl::stream<SocketBelowTls&> stream;
};

HttpStream::HttpStream(Socket socket, const TlsContext* context, HandshakeTurns& turns)
    : socket_(std::move(socket)) {
  if (context != nullptr) tls_ = std::make_unique<Tls>(*this, *context, turns);
}

HttpStream::~HttpStream() = default;

void HttpStream::async_handshake(Done done) {
  tls_->stream.async_handshake(boost::asio::ssl::stream_base::server,
                               [this, done = std::move(done)](boost::system::error_code ec) {
                                 tls_->socket.in_handshake = false;
                                 done(ec);
                               });
}

void HttpStream::async_shutdown(Done done) { tls_->stream.async_shutdown(std::move(done)); }

void HttpStream::async_read_raw(boost::asio::mutable_buffer buffer, Transferred done) {
  socket_.async_read_some(buffer, std::move(done));
}

void HttpStream::async_read_some(boost::asio::mutable_buffer buffer, Transferred done) {
  if (tls_) return tls_->stream.async_read_some(buffer, std::move(done));
  async_read_raw(buffer, std::move(done));
}

void HttpStream::async_write(const Parts& parts, Transferred done) {
  if (tls_) return boost::asio::async_write(tls_->stream, parts, std::move(done));
  // By default Asio offers the kernel only 64 KiB at a time.
  const auto all_at_once = [](boost::system::error_code ec, size_t) { return ec ? 0 : SIZE_MAX; };
  boost::asio::async_write(socket_, parts, all_at_once, std::move(done));
}

}  // namespace tarry::http
