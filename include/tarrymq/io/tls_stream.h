#pragma once

#include <sys/types.h>

#include <memory>
#include <span>
#include <string>

#include "tarrymq/runtime/bytes.h"

struct ssl_st;

namespace tarry {

struct FreeTls {
  void operator()(ssl_st* session) const;
};
using TlsHandle = std::unique_ptr<ssl_st, FreeTls>;

/// TLS on a connected socket that does not block. read() and write() answer as recv and send do.
/// One thread may use it at a time.
class TlsStream {
 public:
  enum class Step : uint8_t { done, want_read, want_write, failed };
  struct Failure {
    int error = 0;     // 0 for the end of the stream, EPROTO if TLS itself failed, or else errno
    std::string text;  // what OpenSSL says, with EPROTO
    bool by_peer = false, peer_has_no_tls = false;
  };

  /// `socket` outlives the stream. Returns null if `session` is null or there is no memory.
  static std::unique_ptr<TlsStream> begin(TlsHandle session, int socket);

  Step shake_hands();
  /// If it does not fill `room`, it has read all that has arrived.
  ssize_t read(std::span<std::byte> room);
  /// The next write has to begin with the bytes that this one did not take.
  ssize_t write(ByteSpan bytes);
  /// Tells the peer that no more bytes follow.
  void end_writing();

  ssl_st* session() const { return session_.get(); }
  /// Describes the last call that failed.
  const Failure& failure() const { return failure_; }

 private:
  explicit TlsStream(TlsHandle session) : session_(std::move(session)) {}
  /// Interprets an OpenSSL call that did not succeed. Returns false if it has to be repeated.
  bool has_failed(int result);

  TlsHandle session_;
  Failure failure_;
  bool read_ended_ = false;
};

}  // namespace tarry
