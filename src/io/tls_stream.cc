#include "tarrymq/io/tls_stream.h"

#include <linux/sock_diag.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <utility>

#include "tarrymq/io/tls.h"

namespace tarry {
namespace {

/// The socket below a TLS session. OpenSSL's own makes a system call for each record, and this one
/// makes one for many. Its large buffers belong to the calling thread, so it holds bytes only while
/// its reader or its peer is behind. The session owns it, and one thread may use it at a time.
class TlsSocket {
 public:
  static constexpr size_t kRecordBytes = 16 << 10;

  /// Returns false if there is no memory.
  static bool attach(SSL* session, int socket);
  static TlsSocket& of(const SSL* session);

  int descriptor() const { return socket_; }

  /// Lets a recv take about `bytes`, even if OpenSSL asks for less. end_reading() has to follow
  /// before the thread turns to another session.
  void read_ahead(size_t bytes);
  /// True if a recv since read_ahead() has emptied the socket, and OpenSSL has all of its bytes.
  bool drained() const { return short_read_ && unread_.empty(); }
  void end_reading();

  /// Collects records until send_batch(). Returns how many of `bytes` to encrypt for it.
  size_t begin_batch(size_t bytes);
  /// Both return true if everything is sent. Otherwise they set errno and keep the rest.
  bool send_batch();
  bool send_rest();

  /// The stream's writer has not yet been told that the last byte of a batch was taken.
  bool byte_withheld = false;
  /// Until the stream clears this, records go straight to the socket.
  bool shaking_hands = true;

 private:
  explicit TlsSocket(int socket) : socket_(socket) {}
  static const BIO_METHOD* method();
  /// These serve OpenSSL, and answer as recv and send do.
  ssize_t read(std::span<char> room);
  ssize_t write(std::string_view bytes);
  ssize_t receive(char* at, size_t size);
  bool send_or_keep(std::string_view bytes);

  const int socket_;
  bool batching_ = false, short_read_ = false, ended_ = false;
  size_t ahead_bytes_ = 0, kept_answers_ = 0;
  std::string_view unread_;  // in kept_input_ or, while that is empty, in the thread's buffer
  std::string kept_input_, unsent_;
};

constexpr size_t kTlsBatchBytes = 128 << 10;
constexpr size_t kTlsFramingBytes = 1 << 10;  // for the headers and tags of a read's records
constexpr size_t kTlsKeptAnswersMax = 256;

thread_local std::string tls_input, tls_output;

TlsSocket* socket_in(BIO* bio) { return static_cast<TlsSocket*>(BIO_get_data(bio)); }

int answer_for(BIO* bio, int direction, ssize_t result) {
  BIO_clear_retry_flags(bio);
  if (result < 0 && (errno == EAGAIN || errno == EINTR))
    BIO_set_flags(bio, direction | BIO_FLAGS_SHOULD_RETRY);
  return static_cast<int>(result);
}

/// Returns 0 if the kernel does not tell. Half of a socket's buffer is meant for bookkeeping.
size_t room_to_send(int socket) {
  std::array<uint32_t, SK_MEMINFO_VARS> memory{};
  socklen_t size = sizeof memory;
  if (::getsockopt(socket, SOL_SOCKET, SO_MEMINFO, memory.data(), &size) != 0) return 0;
  const uint32_t limit = memory[SK_MEMINFO_SNDBUF];
  return (limit - std::min(limit, memory[SK_MEMINFO_WMEM_QUEUED])) / 2;
}

const BIO_METHOD* TlsSocket::method() {
  static const BIO_METHOD* const shared = [] {
    BIO_METHOD* made = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "TlsSocket");
    if (made == nullptr) return made;
    BIO_meth_set_read(made, [](BIO* bio, char* at, int size) {
      return answer_for(bio, BIO_FLAGS_READ, socket_in(bio)->read({at, static_cast<size_t>(size)}));
    });
    BIO_meth_set_write(made, [](BIO* bio, const char* at, int size) {
      return answer_for(bio, BIO_FLAGS_WRITE,
                        socket_in(bio)->write({at, static_cast<size_t>(size)}));
    });
    BIO_meth_set_ctrl(made, [](BIO* bio, int command, long, void*) -> long {
      return command == BIO_CTRL_FLUSH || (command == BIO_CTRL_EOF && socket_in(bio)->ended_);
    });
    BIO_meth_set_destroy(made, [](BIO* bio) {
      delete socket_in(bio);
      return 1;
    });
    return made;
  }();
  return shared;
}

bool TlsSocket::attach(SSL* session, int socket) {
  BIO* bio = method() == nullptr ? nullptr : BIO_new(method());
  if (bio == nullptr) return false;
  BIO_set_data(bio, new TlsSocket(socket));
  BIO_set_init(bio, 1);
  SSL_set_bio(session, bio, bio);
  return true;
}

TlsSocket& TlsSocket::of(const SSL* session) { return *socket_in(SSL_get_rbio(session)); }

void TlsSocket::read_ahead(size_t bytes) {
  ahead_bytes_ = std::min(bytes, kTlsBatchBytes) + kTlsFramingBytes;
}

void TlsSocket::end_reading() {
  ahead_bytes_ = 0;
  short_read_ = false;
  if (!unread_.empty() && kept_input_.empty()) unread_ = kept_input_.assign(unread_);
}

ssize_t TlsSocket::receive(char* at, size_t size) {
  const ssize_t got = ::recv(socket_, at, size, 0);
  ended_ = got == 0;
  return got;
}

ssize_t TlsSocket::read(std::span<char> room) {
  if (unread_.empty()) {
    short_read_ = false;
    if (room.size() >= ahead_bytes_) return receive(room.data(), room.size());
    if (tls_input.size() < ahead_bytes_) tls_input.resize(ahead_bytes_);
    const ssize_t got = receive(tls_input.data(), ahead_bytes_);
    if (got <= 0) return got;
    unread_ = {tls_input.data(), static_cast<size_t>(got)};
    short_read_ = unread_.size() < ahead_bytes_;
  }
  const size_t given = unread_.copy(room.data(), room.size());
  unread_.remove_prefix(given);
  if (unread_.empty() && !kept_input_.empty()) std::string().swap(kept_input_);
  return static_cast<ssize_t>(given);
}

/// A record cannot be taken back, so a batch has only as many as the socket will probably take, and
/// a peer that does not read leaves about one of them here.
size_t TlsSocket::begin_batch(size_t bytes) {
  batching_ = true;
  tls_output.clear();
  if (bytes <= kRecordBytes) return bytes;
  const size_t room = room_to_send(socket_) / kRecordBytes * kRecordBytes;
  return std::min(bytes, std::clamp(room, kRecordBytes, kTlsBatchBytes));
}

/// A read may write an alert or answer a key update. It must not wait for room in the socket, so
/// such a record is kept for the next write if necessary.
ssize_t TlsSocket::write(std::string_view bytes) {
  if (shaking_hands) return ::send(socket_, bytes.data(), bytes.size(), MSG_NOSIGNAL);
  if (batching_) {
    tls_output += bytes;
  } else if (unsent_.empty()) {
    if (!send_or_keep(bytes) && errno != EAGAIN) return -1;
  } else if (++kept_answers_ <= kTlsKeptAnswersMax) {
    unsent_ += bytes;
  } else {
    errno = ENOBUFS;
    return -1;
  }
  return std::ssize(bytes);
}

bool TlsSocket::send_batch() {
  batching_ = false;
  return send_or_keep(tls_output);
}

bool TlsSocket::send_rest() { return send_or_keep(unsent_); }

bool TlsSocket::send_or_keep(std::string_view bytes) {
  if (bytes.empty()) return true;
  const ssize_t sent = ::send(socket_, bytes.data(), bytes.size(), MSG_NOSIGNAL);
  const int error = sent >= 0 || errno == EINTR ? EAGAIN : errno;
  std::string(bytes.substr(sent < 0 ? 0 : static_cast<size_t>(sent))).swap(unsent_);
  if (unsent_.empty()) kept_answers_ = 0;
  errno = error;
  return unsent_.empty();
}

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
