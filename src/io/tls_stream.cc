#include "tarrymq/io/tls_stream.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/socket.h>

#include <cerrno>

#include "tarrymq/io/tls.h"

namespace tarry {
namespace {

void clear_tls_errors() {
  ERR_clear_error();
  errno = 0;
}

ssize_t fail_with(int error) {
  errno = error;
  return -1;
}

}  // namespace

void FreeTls::operator()(ssl_st* session) const { SSL_free(session); }

std::unique_ptr<TlsStream> TlsStream::begin(TlsHandle session, int socket) {
  if (!session || SSL_set_fd(session.get(), socket) != 1) return nullptr;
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
  clear_tls_errors();
  const int result = SSL_do_handshake(session());
  if (result == 1) return Step::done;
  if (has_failed(result)) return Step::failed;
  return SSL_want_write(session()) ? Step::want_write : Step::want_read;
}

ssize_t TlsStream::read(std::span<std::byte> room) {
  size_t got = 0;
  while (got < room.size() && !read_ended_) {
    size_t bytes = 0;
    clear_tls_errors();
    const int result = SSL_read_ex(session(), room.data() + got, room.size() - got, &bytes);
    got += bytes;
    if (result == 1) continue;
    read_ended_ = has_failed(result);
    // The next read reports the end, so the socket has to be readable.
    if (read_ended_) ::shutdown(SSL_get_fd(session()), SHUT_RD);
    break;
  }
  if (got > 0) return static_cast<ssize_t>(got);
  if (!read_ended_) return fail_with(EAGAIN);
  return failure_.error == 0 ? 0 : fail_with(failure_.error);
}

ssize_t TlsStream::write(ByteSpan bytes) {
  size_t sent = 0;
  while (sent < bytes.size()) {
    size_t taken = 0;
    clear_tls_errors();
    const int result = SSL_write_ex(session(), bytes.data() + sent, bytes.size() - sent, &taken);
    sent += taken;
    if (result == 1) continue;
    if (has_failed(result)) return fail_with(failure_.error == 0 ? EPIPE : failure_.error);
    if (sent == 0) return fail_with(EAGAIN);
    break;
  }
  return static_cast<ssize_t>(sent);
}

void TlsStream::end_writing() {
  ERR_clear_error();
  (void)SSL_shutdown(session());  // The peer may be gone already.
}

}  // namespace tarry
