#pragma once

#include <sys/uio.h>

#include <memory>
#include <optional>
#include <span>
#include <string>

#include "tarrymq/io/link_end.h"
#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/descriptor.h"

struct ssl_st;

namespace tarry::transport {

struct FreeTls {
  void operator()(ssl_st* session) const;
};
using TlsHandle = std::unique_ptr<ssl_st, FreeTls>;

/// The result of a read or a write. With no bytes and no end, the socket was not ready.
struct Transfer {
  size_t bytes = 0;
  std::optional<LinkEnd> end;  // It is never set together with bytes.
};

/// A connected socket that does not block, with or without TLS. Without TLS, one thread may read
/// while another writes.
class SocketStream {
 public:
  struct TlsStep {
    enum class Status : uint8_t { done, want_read, want_write, failed, peer_has_no_tls };
    Status status = Status::done;
    LinkEnd failure;
  };

  SocketStream() = default;
  explicit SocketStream(Descriptor socket) : socket_(std::move(socket)) {}

  int socket() const { return socket_.get(); }
  ssl_st* tls() const { return tls_.get(); }
  /// Gives up the socket of a stream without TLS.
  Descriptor release() { return std::move(socket_); }

  /// Returns false if `session` is null or there is no memory.
  bool begin_tls(TlsHandle session);
  TlsStep shake_hands();

  /// If it does not fill `room`, it has read all that has arrived.
  Transfer read(std::span<std::byte> room);
  /// The next write has to begin with the bytes that this one did not take.
  Transfer write(ByteSpan bytes);
  /// Writes up to IOV_MAX pieces in one call. It requires a stream without TLS.
  Transfer write_pieces(std::span<iovec> pieces);
  /// Tells the peer that no more bytes follow. Reading goes on.
  void end_writing();
  /// Drops the input that has arrived, because closing a socket with unread input resets the
  /// connection. Returns false if the peer has closed.
  bool discard_input();

 private:
  /// Interprets an OpenSSL call that did not succeed. Returns nothing if it has to be repeated.
  std::optional<LinkEnd> tls_end(int result, int error);

  Descriptor socket_;
  TlsHandle tls_;
  std::optional<LinkEnd> tls_read_end_;
};

}  // namespace tarry::transport
