#include "tarrymq/io/socket_stream.h"

#include <sys/socket.h>

#include <cerrno>

#include "tarrymq/io/texts.h"

namespace tarry {
namespace {

/// `error` is a value of errno, or 0 for the end of the stream.
LinkEnd end_by_error(int error) {
  if (error == 0) return {LinkEnd::Cause::closed_by_peer, "the peer closed the connection"};
  if (error == ECONNRESET || error == EPIPE)
    return {LinkEnd::Cause::closed_by_peer, "the peer reset the connection"};
  return {LinkEnd::Cause::unreachable, "the connection failed: " + error_text(error)};
}

}  // namespace

bool SocketStream::begin_tls(TlsHandle session) {
  tls_ = TlsStream::begin(std::move(session), socket());
  return tls_ != nullptr;
}

LinkEnd SocketStream::tls_end() const {
  const TlsStream::Failure& failure = tls_->failure();
  if (failure.error != EPROTO) return end_by_error(failure.error);
  return {
      LinkEnd::Cause::rejected,
      (failure.by_peer ? "the peer rejected the TLS session: " : "TLS failed: ") + failure.text};
}

Transfer SocketStream::transfer_of(ssize_t result) const {
  if (result >= 0) return {static_cast<size_t>(result), {}};
  if (errno == EAGAIN || errno == EINTR) return {};
  return {0, tls_ ? tls_end() : end_by_error(errno)};
}

Transfer SocketStream::read(std::span<std::byte> room) {
  const ssize_t result = tls_ ? tls_->read(room) : ::recv(socket(), room.data(), room.size(), 0);
  return result == 0 ? Transfer{0, end_by_error(0)} : transfer_of(result);
}

Transfer SocketStream::write(ByteSpan bytes) {
  return transfer_of(tls_ ? tls_->write(bytes)
                          : ::send(socket(), bytes.data(), bytes.size(), MSG_NOSIGNAL));
}

Transfer SocketStream::write_pieces(std::span<iovec> pieces) {
  msghdr message{};
  message.msg_iov = pieces.data();
  message.msg_iovlen = pieces.size();
  return transfer_of(::sendmsg(socket(), &message, MSG_NOSIGNAL));
}

// TLS needs no alert for this: both ends set SSL_OP_IGNORE_UNEXPECTED_EOF, and the protocols in the
// stream mark the ends of their messages themselves.
void SocketStream::end_writing() { ::shutdown(socket(), SHUT_WR); }

bool SocketStream::discard_input() {
  constexpr size_t kDiscardedBytesMax = size_t{16} << 20;
  const ssize_t result = ::recv(socket(), nullptr, kDiscardedBytesMax, MSG_TRUNC);
  return result > 0 || (result < 0 && errno == EAGAIN);
}

}  // namespace tarry
