#pragma once

#include <array>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <functional>
#include <memory>

#include "http/server/handshake_turns.h"
#include "tarrymq/io/tls.h"

namespace tarry::http {

/// Asio's default executor would be copied through a virtual call at each step.
using Socket =
    boost::asio::basic_stream_socket<boost::asio::ip::tcp, boost::asio::io_context::executor_type>;

/// A client's byte stream, with or without TLS. Only the server's thread uses it.
///
/// Handlers lose their types here. Otherwise the compiler would instantiate the TLS and socket
/// operations again for each of them, which takes minutes.
class HttpStream {
 public:
  using Done = std::function<void(boost::system::error_code)>;
  using Transferred = std::function<void(boost::system::error_code, size_t)>;
  using Parts = std::array<boost::asio::const_buffer, 3>;

  /// `context` is null without TLS. `turns` must outlive the stream.
  HttpStream(Socket socket, const TlsContext* context, HandshakeTurns& turns);
  ~HttpStream();
  HttpStream(const HttpStream&) = delete;
  HttpStream& operator=(const HttpStream&) = delete;

  bool has_tls() const { return tls_ != nullptr; }
  Socket& socket() { return socket_; }

  /// These two need TLS.
  void async_handshake(Done done);
  void async_shutdown(Done done);

  /// Reads from the socket itself, even if the stream has TLS.
  void async_read_raw(boost::asio::mutable_buffer buffer, Transferred done);
  void async_read_some(boost::asio::mutable_buffer buffer, Transferred done);
  /// Writes all of the parts.
  void async_write(const Parts& parts, Transferred done);

 private:
  struct SocketBelowTls;
  struct Tls;

  Socket socket_;
  std::unique_ptr<Tls> tls_;
};

}  // namespace tarry::http
