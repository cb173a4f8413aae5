#include "io/tls_socket.h"

#include <linux/sock_diag.h>
#include <openssl/ssl.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <cerrno>

namespace tarry {
namespace {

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

}  // namespace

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

}  // namespace tarry
