#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>

#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/connection_memory.h"

namespace tarry {

class Shard;

/// Bytes on their way to one socket: session appends whole frames, net sends and consumes them. One
/// a connection; own shard. Capacity is kept between turns up to a mark, so that a busy connection
/// does not allocate.
class OutboundBuffer {
 public:
  /// Room for `size` more bytes; valid until the next call. The caller fills all of it.
  std::byte* append(size_t size) {
    if (size > capacity_ - end_) grow(size);
    std::byte* at = data_ + end_;
    end_ += size;
    return at;
  }
  void append(ByteSpan bytes) {
    if (!bytes.empty()) std::memcpy(append(bytes.size()), bytes.data(), bytes.size());
  }
  /// Leaves room in the stream for `size` bytes that come later, through fill_gap(). It takes no
  /// memory, and what is appended behind it waits for it.
  void append_gap(uint64_t size);
  /// Room for the next bytes of the first gap; valid until the next call.
  std::byte* fill_gap(size_t size);
  /// True if there is a gap and all bytes that were given for it have been sent.
  bool gap_needs_bytes() const;

  /// The unsent bytes behind the last gap.
  ByteSpan tail() const;
  /// Forgets the last `size` bytes of tail(), and frees all memory that holds nothing.
  void cut_tail(size_t size);

  /// What can be sent now. Because of gaps it may be less than unsent_bytes().
  ByteSpan unsent() const {
    return gaps_ ? unsent_with_gaps() : ByteSpan(data_ + begin_, end_ - begin_);
  }
  size_t unsent_bytes() const { return appended() - sent(); }
  /// Bytes ever appended; position of the next byte in the stream of this connection.
  uint64_t appended() const { return dropped_ + end_ + gap_bytes_; }
  /// Bytes ever taken by the socket.
  uint64_t sent() const { return dropped_ + begin_ + sent_gap_bytes_; }
  void consume(size_t size);

  OutboundBuffer();
  ~OutboundBuffer();
  OutboundBuffer(const OutboundBuffer&) = delete;
  OutboundBuffer& operator=(const OutboundBuffer&) = delete;

  /// Stops counting a buffer that is about to be freed.
  void drop_claim() { charge_.set(0); }

 private:
  struct Gaps;
  void grow(size_t size);
  ByteSpan unsent_with_gaps() const;
  void consume_gap(size_t size);
  std::byte* data_ = nullptr;
  MemoryClaim charge_{connection_memory.output};  // the capacity
  size_t begin_ = 0, end_ = 0, capacity_ = 0;
  uint64_t dropped_ = 0;
  uint64_t gap_bytes_ = 0, sent_gap_bytes_ = 0;  // of all gaps so far
  std::unique_ptr<Gaps> gaps_;                   // null while none is unsent
};

/// Port: what a session needs of its socket. Implemented by net (and by a pipe in tests). Own
/// shard.
class OutboundPort {
 public:
  virtual ~OutboundPort() = default;
  virtual OutboundBuffer& outbound() = 0;
  /// Send what is in outbound() at this turn's end.
  virtual void request_flush() = 0;
  /// Stop or go on reading (back-pressure, a command that waits for its answer). When reading
  /// resumes, bytes that were received and not consumed are offered to the session again.
  virtual void set_reading(bool on) = 0;
  /// Offers those bytes now, and not at the turn's end. Only a task of the shard may call it.
  virtual void offer_input() {}
  /// Send what is left, then close. The session is told by on_closed afterwards.
  virtual void close_after_flush() = 0;
  /// The same after a goodbye of the peer's own: it was answered, and closes first. Only when it
  /// takes its time we do. (A client with several threads may be at its own close still; an end of
  /// file before it is through is an error there.)
  virtual void close_after_peer() { close_after_flush(); }
  /// Close at once.
  virtual void abort() = 0;
  /// Sends what the socket takes without waiting, and closes.
  virtual void send_and_abort() { abort(); }
  /// The peer is gone. Nothing more is sent, and what has arrived is still offered to the session.
  virtual void hang_up() { abort(); }
  /// True if the peer has closed or reset the connection, even behind unread data.
  virtual bool closed_by_peer() { return false; }
  /// For how long the peer's host has not acknowledged what was sent; 0 if it answers.
  virtual int64_t unanswered_ms() { return 0; }
  /// Parts from its shard, or returns false if it cannot now. Nothing may call or destroy the
  /// connection until join_shard(), which is called on the new shard.
  virtual bool leave_shard() { return false; }
  virtual void join_shard(Shard&) {}
};

}  // namespace tarry
