#include <utility>

#include "session/connection_impl.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

// -- Channels and consumers

void MemoryShare::charge_channels() {
  // These are measured sizes. A channel has its route cache, and a consumer its entry in the queue.
  constexpr size_t kChannelBytes = 8 << 10, kConsumerBytes = 2 << 10;
  channels_charge_.set_whole_kib(connection_.channel_count() * kChannelBytes +
                                 connection_.consumer_count() * kConsumerBytes);
}

bool MemoryShare::admit_another(const char* what, size_t present) {
  constexpr size_t kAlwaysAllowed = 2;  // a client that leaks channels must not lock out the others
  if (present < kAlwaysAllowed || !connection_memory.channels.full()) return true;
  count_limit_hit(Limit::connection_share);
  connection_.fail_with(
      reply::resource_error,
      std::string("not enough memory for another ") + what +
          ": channels and consumers have used up their share of memory_limit_bytes");
  return false;
}

// -- Input

size_t MemoryShare::take_incomplete_frame(ByteSpan bytes) {
  constexpr size_t kBodyBytesKept = 1 << 10, kOtherBytesKept = 16 << 10;
  if (bytes.size() <= kBodyBytesKept || !connection_memory.input.tight()) return 0;
  if (static_cast<FrameType>(bytes[0]) == FrameType::body) {
    split_channel_ = load_be<uint16_t>(bytes.data() + 1);
    split_bytes_left_ = load_be<uint32_t>(bytes.data() + 3);
    return kFrameHeadBytes + take_split_body(bytes.subspan(kFrameHeadBytes));
  }
  if (bytes.size() <= kOtherBytesKept || !connection_memory.input.full()) return 0;
  count_limit_hit(Limit::connection_share);
  connection_.close_now(reply::resource_error,
                        "incomplete frames have used up their share of memory_limit_bytes");
  return bytes.size();
}

size_t MemoryShare::take_split_body(ByteSpan bytes) {
  // The last byte waits for the end octet, so that a bad frame cannot complete a message.
  const bool ends = bytes.size() > split_bytes_left_;
  const size_t size = ends ? split_bytes_left_ : std::min(bytes.size(), split_bytes_left_ - 1);
  if (size == 0 || !connection_.takes_input()) return 0;
  const DecodedFrame piece{FrameStatus::frame, FrameType::body, split_channel_, bytes.first(size)};
  split_bytes_left_ -= size;
  if (ends && std::to_integer<uint8_t>(bytes[size]) != kFrameEnd) {
    connection_.fail_with(reply::frame_error, "body frame with an invalid end octet", 0);
    return bytes.size();
  }
  connection_.on_content_frame(piece);
  return ends ? size + 1 : size;
}

// -- basic.get, whose answer has a size that is not known in advance

bool MemoryShare::postpone_get(const DecodedFrame& frame) {
  constexpr int64_t kRetryMs = 5;
  if (!connection_.running() || frame.type != FrameType::method ||
      peek_method_id(frame.payload) != method_id::basic_get)
    return false;
  get_postponed_ = true;
  connection_.begin_wait();
  get_timer_.schedule_in(kRetryMs);
  return true;
}

void MemoryShare::reserve_for_get() {
  constexpr uint64_t kAnswerBytesMax = 1 << 20;
  constexpr int64_t kReservedMs = 500;  // a queue that does not answer must not hold up the others
  if (!connection_memory.limited()) return;
  get_charge_.set_whole_kib(std::min(connection_.settings().large_message_bytes, kAnswerBytesMax));
  get_timer_.schedule_in(kReservedMs);
}

void MemoryShare::on_get_timer() {
  get_charge_.set(0);
  if (std::exchange(get_postponed_, false)) connection_.end_wait();
}

// -- Output

size_t MemoryShare::unsent_bytes_max() const {
  constexpr size_t kTightBytes = 4 << 10;
  return connection_memory.output.tight() ? kTightBytes
                                          : connection_.settings().outbound_high_bytes;
}

uint64_t MemoryShare::unread_bytes_max() const {
  constexpr uint64_t kTightBytes = 256 << 10, kFullBytes = 4 << 10;
  if (!connection_memory.output.tight())
    return uint64_t{4} * connection_.settings().outbound_high_bytes;
  return connection_memory.output.full() ? kFullBytes : kTightBytes;
}

bool MemoryShare::admit_reply(Body body) {
  OutboundBuffer& out = connection_.outbound();
  constexpr size_t kTightBytes = 4 << 20;
  const size_t most =
      connection_memory.output.full() && !body.in_file() ? unsent_bytes_max() : kTightBytes;
  if (!connection_memory.output.tight() || out.unsent_bytes() <= most) return true;
  if (!std::exchange(dropped_a_reply_, true)) {
    log_for("session")->warn(
        "{}: direct replies are being lost, because the client is not reading and "
        "memory_limit_bytes "
        "leaves no room for them",
        connection_.name());
  }
  count_limit_hit(Limit::connection_share);
  return false;
}

void MemoryShare::watch_reader() {
  constexpr int64_t kCheckMs = 1'000;
  if (reader_timer_.scheduled() || !connection_memory.limited()) return;
  sent_at_last_check_ = connection_.outbound().sent();
  reader_timer_.schedule_in(kCheckMs);
}

/// All deliveries wait while the share is full, so clients that do not read cannot keep it. Their
/// data goes to the disk, and they are closed only if that fails or does not help.
void MemoryShare::check_reader() {
  constexpr uint32_t kIdleChecksMax = 5, kIdleChecksWhenSpilled = 60;
  OutboundBuffer& out = connection_.outbound();
  const bool waiting = !out.unsent().empty();
  idle_checks_ = waiting && out.sent() == sent_at_last_check_ ? idle_checks_ + 1 : 0;
  if (!connection_.running() || out.unsent_bytes() == 0) return;
  const MemoryPool& output = connection_memory.output;
  const bool spills = idle_checks_ > 0 && output.tight() && connection_.body_sender().spill_tail();
  full_checks_ = idle_checks_ > 0 && output.full() ? full_checks_ + 1 : 0;
  if (spills ? full_checks_ < kIdleChecksWhenSpilled
             : idle_checks_ < kIdleChecksMax || !output.nearly_full()) {
    connection_.resume_if_read();  // the limit rises when others give memory back
    return watch_reader();
  }
  count_limit_hit(Limit::connection_share);
  connection_.close_now(
      reply::resource_error,
      "the client is not reading, and unsent data has used up its share of memory_limit_bytes");
  out.drop_claim();  // it is freed in this turn, which may be enough for the others
}

}  // namespace tarry
