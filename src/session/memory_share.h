#pragma once

#include "session/connection_timers.h"
#include "tarrymq/amqp/frame_decoder.h"
#include "tarrymq/runtime/body.h"
#include "tarrymq/runtime/connection_memory.h"

namespace tarry {

/// Keeps a connection within the memory that all connections share (docs/internals/budgets.md).
class MemoryShare {
 public:
  explicit MemoryShare(ConnectionImpl& connection) : connection_(connection) {}

  void charge_channels();
  /// Closes the connection and returns false if one more channel or consumer does not fit.
  bool admit_another(const char* what, size_t present);

  /// While memory is tight, a body frame is handed on in pieces. Both return the bytes they used.
  size_t take_incomplete_frame(ByteSpan bytes);
  size_t take_split_body(ByteSpan bytes);
  bool in_split_body() const { return split_bytes_left_ > 0; }

  /// If the frame is a basic.get, stops the input for a moment and returns true.
  bool postpone_get(const DecodedFrame& frame);
  /// Reserves memory for the answer to a basic.get, until the wait for it ends.
  void reserve_for_get();
  void end_get() { get_charge_.set(0); }

  size_t unsent_bytes_max() const;
  uint64_t unread_bytes_max() const;
  /// Direct replies have no queue to wait in. False means that this one must be dropped.
  bool admit_reply(Body body);
  /// Call it while something is unsent.
  void watch_reader();

 private:
  void on_get_timer();
  void check_reader();

  ConnectionImpl& connection_;
  MemoryClaim channels_charge_{connection_memory.channels}, get_charge_{connection_memory.gets};
  size_t split_bytes_left_ = 0;  // of the payload of a body frame that is taken in pieces
  uint16_t split_channel_ = 0;
  bool get_postponed_ = false, dropped_a_reply_ = false;
  uint32_t idle_checks_ = 0, full_checks_ = 0;  // in a row, which found that nothing was read
  uint64_t sent_at_last_check_ = 0;
  ConnectionTimer get_timer_{connection_, [this] { on_get_timer(); }};
  ConnectionTimer reader_timer_{connection_, [this] { check_reader(); }};
};

}  // namespace tarry
