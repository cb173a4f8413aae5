#include "tarrymq/io/tls_stream.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/socket.h>

#include <cerrno>
#include <utility>

#include "io/tls_socket.h"
#include "tarrymq/io/tls.h"

namespace tarry {
namespace {

void clear_tls_errors() {
  if (ERR_peek_error() != 0) ERR_clear_error();  // Looking is much cheaper than clearing.
  errno = 0;
}

ssize_t fail_with(int error) {
  errno = error;
  return -1;
}

}  // namespace

void FreeTls::operator()(ssl_st* session) const { SSL_free(session); }

std::unique_ptr<TlsStream> TlsStream::begin(TlsHandle session, int socket) {
  if (!session || !TlsSocket::attach(session.get(), socket)) return nullptr;
  SSL_set_mode(session.get(), SSL_MODE_RELEASE_BUFFERS);  // An idle connection keeps none.
  return std::unique_ptr<TlsStream>(new TlsStream(std::move(session)));
}

bool TlsStream::has_failed(int result) {
  const int error = errno, kind = SSL_get_error(session(), result);
  if (kind == SSL_ERROR_WANT_READ || kind == SSL_ERROR_WANT_WRITE) return false;
  if (kind == SSL_ERROR_ZERO_RETURN || kind == SSL_ERROR_SYSCALL) {
    failure_ = {kind == SSL_ERROR_SYSCALL ? error : 0, ""};
    return true;
  }
  const int reason = ERR_GET_REASON(ERR_peek_error());
  failure_ = {EPROTO, tls_error_text(), reason >= SSL_AD_REASON_OFFSET,
              reason == SSL_R_WRONG_VERSION_NUMBER || reason == SSL_R_PACKET_LENGTH_TOO_LONG};
  if (const long why = SSL_get_verify_result(session());
      why != X509_V_OK && SSL_get_verify_mode(session()) != SSL_VERIFY_NONE)
    failure_.text += std::string(": ") + X509_verify_cert_error_string(why);
  return true;
}

TlsStream::Step TlsStream::shake_hands() {
  TlsSocket& socket = TlsSocket::of(session());
  // A client may wait for its socket before its first read, so it must leave later bytes in there.
  if (SSL_is_server(session()) == 1) socket.read_ahead(TlsSocket::kRecordBytes);
  clear_tls_errors();
  const int result = SSL_do_handshake(session());
  socket.end_reading();
  socket.shaking_hands = result != 1;
  if (result == 1) return Step::done;
  if (has_failed(result)) return Step::failed;
  return SSL_want_write(session()) ? Step::want_write : Step::want_read;
}

ssize_t TlsStream::read(std::span<std::byte> room) {
  TlsSocket& socket = TlsSocket::of(session());
  size_t got = 0;
  clear_tls_errors();
  while (got < room.size() && !read_ended_ && !socket.drained()) {
    size_t bytes = 0;
    socket.read_ahead(room.size() - got);
    const int result = SSL_read_ex(session(), room.data() + got, room.size() - got, &bytes);
    got += bytes;
    if (result == 1) continue;
    read_ended_ = has_failed(result);
    // The next read reports the end, so the socket has to be readable.
    if (read_ended_) ::shutdown(socket.descriptor(), SHUT_RD);
    break;
  }
  socket.end_reading();
  if (got > 0) return static_cast<ssize_t>(got);
  if (!read_ended_) return fail_with(EAGAIN);
  return failure_.error == 0 ? 0 : fail_with(failure_.error);
}

/// While a part of a batch waits for the socket, its last byte counts as not taken. That makes the
/// caller write again, as it would without TLS.
ssize_t TlsStream::write(ByteSpan bytes) {
  if (bytes.empty()) return 0;
  TlsSocket& socket = TlsSocket::of(session());
  bool flowing = socket.send_rest();
  size_t sent = flowing && std::exchange(socket.byte_withheld, false) ? 1 : 0;
  while (flowing && sent < bytes.size()) {
    const size_t batch = socket.begin_batch(bytes.size() - sent);
    size_t taken = 0;
    clear_tls_errors();
    const int result = SSL_write_ex(session(), bytes.data() + sent, batch, &taken);
    const bool failed = result != 1 && has_failed(result);
    flowing = socket.send_batch();
    if (failed) return fail_with(failure_.error == 0 ? EPIPE : failure_.error);
    if (result != 1) break;
    socket.byte_withheld = !flowing;
    sent += flowing ? taken : taken - 1;
  }
  if (flowing || errno == EAGAIN) return sent > 0 ? static_cast<ssize_t>(sent) : fail_with(EAGAIN);
  failure_ = {errno, ""};
  return fail_with(failure_.error);
}

void TlsStream::end_writing() {
  ERR_clear_error();
  (void)SSL_shutdown(session());  // The peer may be gone already.
}

}  // namespace tarry
