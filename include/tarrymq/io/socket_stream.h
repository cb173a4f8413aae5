#pragma once

#include <sys/uio.h>

#include <memory>
#include <optional>
#include <span>

#include "tarrymq/io/link_end.h"
#include "tarrymq/io/tls_stream.h"
#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/descriptor.h"

namespace tarry {

/// The result of a read or a write. With no bytes and no end, the socket was not ready.
struct Transfer {
  size_t bytes = 0;
  std::optional<LinkEnd> end;  // It is never set together with bytes.
};

/// A connected socket that does not block, with or without TLS. Without TLS, one thread may read
/// while another writes.
class SocketStream {
 public:
  SocketStream() = default;
  explicit SocketStream(Descriptor socket) : socket_(std::move(socket)) {}

  int socket() const { return socket_.get(); }
  TlsStream* tls() const { return tls_.get(); }
  /// Gives up the socket of a stream without TLS.
  Descriptor release() { return std::move(socket_); }

  /// Returns false if `session` is null or there is no memory.
  bool begin_tls(TlsHandle session);
  /// Says how the stream has ended, after a call of tls() has failed.
  LinkEnd tls_end() const;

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
  Transfer transfer_of(ssize_t result) const;

  Descriptor socket_;
  std::unique_ptr<TlsStream> tls_;
};

}  // namespace tarry
