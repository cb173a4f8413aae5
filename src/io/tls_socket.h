#pragma once

#include <openssl/types.h>
#include <sys/types.h>

#include <span>
#include <string>
#include <string_view>

namespace tarry {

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

}  // namespace tarry
