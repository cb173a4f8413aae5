#include "session/consume/body_sender.h"

#include "session/connection_impl.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr uint32_t kSentPieceBytes = 128u << 10, kTightPieceBytes = 8u << 10;
// Nothing else can be sent on the connection in the middle of a body, so the patience is short.
constexpr uint32_t kPieceAttemptsMax = 20;
constexpr int64_t kPieceRetryMs = 100;

struct GapSink {
  OutboundBuffer& out;
  std::byte* append(size_t size) { return out.fill_gap(size); }
};

}  // namespace

BodySender& ConnectionImpl::body_sender() {
  if (!body_sender_) body_sender_ = std::make_unique<BodySender>(*this);
  return *body_sender_;
}

uint32_t BodySender::piece_bytes() {
  return connection_memory.output.tight() ? kTightPieceBytes : kSentPieceBytes;
}

void BodySender::add(const Recipient& recipient, BodyFile& file) {
  const uint32_t frame_bytes =
      std::min(connection_.frame_max(), piece_bytes()) - uint32_t{kFrameOverheadBytes};
  const uint64_t frames = (uint64_t{file.size()} + frame_bytes - 1) / frame_bytes;
  connection_.outbound().append_gap(file.size() + frames * kFrameOverheadBytes);
  streams_.push_back({recipient, file.shared_from_this(), frame_bytes});
  pump();
}

bool BodySender::spill_tail() {
  if (spilling_) return true;
  OutboundBuffer& out = connection_.outbound();
  out.cut_tail(0);
  if (out.tail().size() <= kTightPieceBytes) return true;
  const ByteSpan bytes = out.tail().subspan(1);
  uint64_t spilled = bytes.size();
  for (const Stream& stream : streams_) spilled += stream.framed ? stream.file->size() : 0;
  BodyFiles* disk = connection_.settings().body_files;
  if (!disk || spilled > connection_memory.output.size()) return false;

  spilling_ = true;
  const auto file = disk->create(static_cast<uint32_t>(bytes.size()), {.uncommitted = true});
  const auto done = [this, file, end = out.appended()](const std::string& failure) {
    tail_spilled(file, end, failure.empty());
  };
  spilled_at_ = out.sent();
  file->write(connection_.shard(), std::string(as_text(bytes)), connection_.while_alive(done));
  return !spill_failed_;
}

void BodySender::tail_spilled(const std::shared_ptr<BodyFile>& file, uint64_t end, bool written) {
  OutboundBuffer& out = connection_.outbound();
  spilling_ = false;
  spill_failed_ = !written;
  if (!written || out.sent() != spilled_at_) return;  // the client may be reading again
  const std::string newer(
      as_text(out.tail().last(std::min<size_t>(out.tail().size(), out.appended() - end))));
  if (out.tail().size() < file->size() + newer.size()) return;  // a gap was added meanwhile
  out.cut_tail(file->size() + newer.size());
  out.append_gap(file->size());
  out.append(as_bytes(newer));
  streams_.push_back({{}, file, kTightPieceBytes, true});
  pump();
}

void BodySender::pump() {
  if (reading_ || streams_.empty() || !connection_.outbound().gap_needs_bytes()) return;
  reading_ = true;
  read_piece();
}

void BodySender::read_piece() {
  const Stream& stream = streams_.front();
  const size_t whole_frames =
      std::max<size_t>(piece_bytes() / stream.frame_bytes, 1) * stream.frame_bytes;
  charge_.set_whole_kib(whole_frames);
  stream.file->read(connection_.shard(), stream.offset, whole_frames,
                    connection_.while_alive([this](const auto& read) { take_piece(read); }));
}

void BodySender::take_piece(const BodyFile::Read& read) {
  if (!read.failure.empty()) {
    if (read.damaged || ++failures_ == kPieceAttemptsMax) return give_up(read.failure);
    return retry_.schedule_in(kPieceRetryMs);
  }
  reading_ = false;
  failures_ = 0;
  charge_.set(0);
  Stream& stream = streams_.front();
  GapSink sink{connection_.outbound()};
  if (stream.framed)
    std::memcpy(sink.append(read.bytes.size()), read.bytes.data(), read.bytes.size());
  else
    append_body(sink, stream.recipient.channel, as_bytes(read.bytes),
                stream.frame_bytes + uint32_t{kFrameOverheadBytes});
  stream.offset += read.bytes.size();
  if (stream.offset == stream.file->size()) streams_.pop_front();
  connection_.flush_later();
}

/// AMQP cannot withdraw a message that has begun, so the connection is cut. The queue verifies the
/// file before it delivers the message again.
void BodySender::give_up(const std::string& failure) {
  log_for("session")->error("{}: connection closed in the middle of sending a message: {}",
                            connection_.name(), failure);
  for (const Stream& stream : streams_) {
    const Recipient& to = stream.recipient;
    if (Channel* channel = connection_.open_channel(to.channel, to.channel_serial))
      channel->take_back(to.delivery_tag, Outcome::not_delivered);
  }
  connection_.port().abort();
}

}  // namespace tarry
