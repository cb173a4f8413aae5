#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <boost/beast/core/tcp_stream.hpp>
#include <functional>
#include <memory>
#include <vector>

#include "http/server/handshake_turns.h"
#include "tarrymq/io/tls.h"

namespace tarry::http {

/// A client's byte stream, with or without TLS, which Beast can use as an AsyncStream. Its time
/// limits are those of the socket below. Only the server's thread uses it.
///
/// Buffers and handlers lose their types here. Otherwise the compiler would instantiate the TLS
/// and socket operations again for each of Beast's operations, which takes minutes.
class HttpStream {
 public:
  using Plain = boost::beast::tcp_stream;
  using executor_type = Plain::executor_type;
  using Done = std::function<void(boost::system::error_code)>;
  using Transferred = std::function<void(boost::system::error_code, size_t)>;

  /// `context` is null without TLS. `turns` must outlive the stream.
  HttpStream(boost::asio::ip::tcp::socket socket, const TlsContext* context, HandshakeTurns& turns);
  ~HttpStream();
  HttpStream(const HttpStream&) = delete;
  HttpStream& operator=(const HttpStream&) = delete;

  bool has_tls() const { return tls_ != nullptr; }
  boost::asio::ip::tcp::socket& socket() { return plain_.socket(); }
  executor_type get_executor() noexcept { return plain_.get_executor(); }
  void expires_after(std::chrono::milliseconds time) { plain_.expires_after(time); }
  void expires_never() { plain_.expires_never(); }
  void close() { plain_.close(); }

  /// These two need TLS.
  void async_handshake(Done done);
  void async_shutdown(Done done);

  /// Reads from the socket itself, even if the stream has TLS.
  void async_read_raw(boost::asio::mutable_buffer buffer, Transferred done);

  template <class Handler>
  void async_read_some(boost::asio::mutable_buffer buffer, Handler&& handler) {
    read_some(buffer, copyable(std::forward<Handler>(handler)));
  }
  template <class Buffers, class Handler>
  void async_write_some(const Buffers& buffers, Handler&& handler) {
    std::vector<boost::asio::const_buffer> list;
    const auto end = boost::asio::buffer_sequence_end(buffers);
    for (auto it = boost::asio::buffer_sequence_begin(buffers); it != end; ++it)
      list.emplace_back(*it);
    write_some(list, copyable(std::forward<Handler>(handler)));
  }

 private:
  struct SocketBelowTls;
  struct Tls;

  /// The handlers of Asio and Beast can only be moved, which std::function does not allow.
  template <class Handler>
  static Transferred copyable(Handler&& handler) {
    return [kept = std::make_shared<std::decay_t<Handler>>(std::forward<Handler>(handler))](
               boost::system::error_code ec, size_t n) { (*kept)(ec, n); };
  }
  void read_some(boost::asio::mutable_buffer buffer, Transferred done);
  void write_some(const std::vector<boost::asio::const_buffer>& buffers, Transferred done);

  Plain plain_;
  std::unique_ptr<Tls> tls_;
};

}  // namespace tarry::http
