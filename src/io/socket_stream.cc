#include "tarrymq/io/socket_stream.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/socket.h>

#include <cerrno>

#include "tarrymq/io/texts.h"
#include "tarrymq/io/tls.h"

namespace tarry::transport {
namespace {

/// `error` is a value of errno, or 0 for the end of the stream.
LinkEnd end_by_error(int error) {
  if (error == 0) return {LinkEnd::Cause::closed_by_peer, "the peer closed the connection"};
  if (error == ECONNRESET || error == EPIPE)
    return {LinkEnd::Cause::closed_by_peer, "the peer reset the connection"};
  return {LinkEnd::Cause::unreachable, "the connection failed: " + error_text(error)};
}

Transfer transfer_of(ssize_t result) {
  if (result >= 0) return {static_cast<size_t>(result), {}};
  if (errno == EAGAIN || errno == EINTR) return {};
  return {0, end_by_error(errno)};
}

void clear_tls_errors() {
  ERR_clear_error();
  errno = 0;
}

}  // namespace

void FreeTls::operator()(ssl_st* session) const { SSL_free(session); }

bool SocketStream::begin_tls(TlsHandle session) {
  tls_ = std::move(session);
  return tls_ && SSL_set_fd(tls_.get(), socket()) == 1;
}

std::optional<LinkEnd> SocketStream::tls_end(int result, int error) {
  switch (SSL_get_error(tls_.get(), result)) {
    case SSL_ERROR_WANT_READ:
    case SSL_ERROR_WANT_WRITE:
      return std::nullopt;
    case SSL_ERROR_ZERO_RETURN:
    case SSL_ERROR_SYSCALL:
      return end_by_error(error);
    default:
      break;
  }
  const bool alert = ERR_GET_REASON(ERR_peek_error()) >= SSL_AD_REASON_OFFSET;
  std::string text = (alert ? "the peer rejected the TLS session: " : "TLS failed: ");
  text += tls_error_text();
  if (const long why = SSL_get_verify_result(tls_.get());
      why != X509_V_OK && SSL_get_verify_mode(tls_.get()) != SSL_VERIFY_NONE)
    text += std::string(": ") + X509_verify_cert_error_string(why);
  return LinkEnd{LinkEnd::Cause::rejected, text};
}

SocketStream::TlsStep SocketStream::shake_hands() {
  using Status = TlsStep::Status;
  clear_tls_errors();
  const int result = SSL_do_handshake(tls_.get());
  const int error = errno;
  if (result == 1) return {};
  const int reason = ERR_GET_REASON(ERR_peek_error());
  const bool plain = reason == SSL_R_WRONG_VERSION_NUMBER || reason == SSL_R_PACKET_LENGTH_TOO_LONG;
  if (auto end = tls_end(result, error))
    return {plain ? Status::peer_has_no_tls : Status::failed, std::move(*end)};
  return {SSL_want_write(tls_.get()) ? Status::want_write : Status::want_read, {}};
}

Transfer SocketStream::read(std::span<std::byte> room) {
  if (!tls_) {
    const ssize_t result = ::recv(socket(), room.data(), room.size(), 0);
    return result == 0 ? Transfer{0, end_by_error(0)} : transfer_of(result);
  }
  size_t got = 0;
  while (got < room.size() && !tls_read_end_) {
    size_t bytes = 0;
    clear_tls_errors();
    const int result = SSL_read_ex(tls_.get(), room.data() + got, room.size() - got, &bytes);
    got += bytes;
    if (result == 1) continue;
    tls_read_end_ = tls_end(result, errno);
    // The next read reports the end, so the socket has to be readable.
    if (tls_read_end_) ::shutdown(socket(), SHUT_RD);
    break;
  }
  return got > 0 ? Transfer{got, {}} : Transfer{0, tls_read_end_};
}

Transfer SocketStream::write(ByteSpan bytes) {
  if (!tls_) return transfer_of(::send(socket(), bytes.data(), bytes.size(), MSG_NOSIGNAL));
  size_t sent = 0;
  while (sent < bytes.size()) {
    size_t taken = 0;
    clear_tls_errors();
    const int result = SSL_write_ex(tls_.get(), bytes.data() + sent, bytes.size() - sent, &taken);
    if (result != 1) {
      if (auto end = tls_end(result, errno)) return {0, std::move(end)};
      break;
    }
    sent += taken;
  }
  return {sent, {}};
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

}  // namespace tarry::transport
