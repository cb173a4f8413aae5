#pragma once

#include <deque>
#include <memory>

#include "session/connection_timers.h"
#include "tarrymq/runtime/body.h"
#include "tarrymq/runtime/connection_memory.h"

namespace tarry {

/// Sends bodies from their files. Each body is a gap in the connection's outbound buffer, which is
/// filled piece by piece as the socket takes it.
class BodySender {
 public:
  struct Recipient {
    uint16_t channel;
    uint32_t channel_serial;
    uint64_t delivery_tag;  // 0 if the client does not acknowledge it
  };
  explicit BodySender(ConnectionImpl& connection) : connection_(connection) {}

  /// The body follows what the outbound buffer holds now.
  void add(const Recipient& recipient, BodyFile& file);
  /// Reads the next piece if the last one has been sent.
  void pump();
  /// Moves the tail of the outbound buffer to a file, except for its first byte, because
  /// the client does not read. Returns false if the last attempt has failed or too much is there.
  bool spill_tail();

 private:
  struct Stream {
    Recipient recipient;
    std::shared_ptr<BodyFile> file;
    uint32_t frame_bytes;  // the payload of a full body frame
    bool framed = false;   // the file holds frames, not a body
    size_t offset = 0;
  };
  static uint32_t piece_bytes();
  void tail_spilled(const std::shared_ptr<BodyFile>& file, uint64_t end, bool written);
  void read_piece();
  void take_piece(const BodyFile::Read& read);
  void give_up(const std::string& failure);

  ConnectionImpl& connection_;
  MemoryClaim charge_{connection_memory.output};  // the piece that is being read
  std::deque<Stream> streams_;
  bool reading_ = false, spilling_ = false, spill_failed_ = false;
  uint64_t spilled_at_ = 0;  // what the socket had taken when the last spill began
  uint32_t failures_ = 0;    // in a row
  ConnectionTimer retry_{connection_, [this] { read_piece(); }};
};

}  // namespace tarry
