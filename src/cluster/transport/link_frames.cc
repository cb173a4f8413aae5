#include "cluster/transport/link_frames.h"

#include <isa-l/crc.h>

namespace tarry::transport {
namespace {

constexpr size_t kLinkKindAt = 4, kLinkChecksumAt = 8;
constexpr size_t kLinkReadBytes = size_t{256} << 10;  // This much stays in the processor's cache.
constexpr size_t kLargeLinkPayloadBytes = size_t{64} << 10;
static_assert(kLargeLinkPayloadBytes + kLinkReadBytes <= kLinkPayloadBytesMax);

uint32_t link_checksum(const std::byte* header, std::span<const ByteSpan> pieces) {
  uint32_t crc = ~uint32_t{0};
  const auto add = [&crc](ByteSpan bytes) {
    auto* data = reinterpret_cast<unsigned char*>(const_cast<std::byte*>(bytes.data()));
    if (!bytes.empty()) crc = crc32_iscsi(data, static_cast<int>(bytes.size()), crc);
  };
  add({header, kLinkChecksumAt});
  for (const ByteSpan piece : pieces) add(piece);
  return ~crc;
}

}  // namespace

std::array<std::byte, kLinkHeaderBytes> link_frame_header(FrameKind kind,
                                                          std::span<const ByteSpan> pieces) {
  size_t size = 0;
  for (const ByteSpan piece : pieces) size += piece.size();
  std::array<std::byte, kLinkHeaderBytes> header{};
  store_le(header.data(), static_cast<uint32_t>(size));
  store_le(header.data() + kLinkKindAt, static_cast<uint32_t>(kind));
  store_le(header.data() + kLinkChecksumAt, link_checksum(header.data(), pieces));
  return header;
}

// The buffer is not initialized, so its pages cost no memory until a large frame needs them.
LinkFrameReader::LinkFrameReader()
    : buffer_(new std::byte[kLinkPayloadBytesMax + 2 * kLinkHeaderBytes]) {}

std::span<std::byte> LinkFrameReader::room() {
  if (begin_ > 0) {
    std::memmove(buffer_.get(), buffer_.get() + begin_, end_ - begin_);
    end_ -= std::exchange(begin_, 0);
  }
  const size_t payload = end_ < kLinkHeaderBytes ? 0 : load_le<uint32_t>(buffer_.get());
  if (payload < kLargeLinkPayloadBytes) return {buffer_.get() + end_, kLinkReadBytes};
  // The read ends with the header of the next frame, so that only this header has to be moved.
  return {buffer_.get() + end_, payload + 2 * kLinkHeaderBytes - end_};
}

std::optional<LinkFrameReader::Frame> LinkFrameReader::next() {
  if (end_ - begin_ < kLinkHeaderBytes) return std::nullopt;
  const std::byte* const header = buffer_.get() + begin_;
  const auto size = load_le<uint32_t>(header), kind = load_le<uint32_t>(header + kLinkKindAt);
  if (kind != static_cast<uint32_t>(FrameKind::control) &&
      kind != static_cast<uint32_t>(FrameKind::changes))
    fault_ = "the peer sent a frame of an unknown kind";
  if (size > kLinkPayloadBytesMax) fault_ = "the peer sent a frame that is too large";
  if (fault_ != nullptr || end_ - begin_ < kLinkHeaderBytes + size) return std::nullopt;
  const ByteSpan payload(header + kLinkHeaderBytes, size);
  if (link_checksum(header, {&payload, 1}) != load_le<uint32_t>(header + kLinkChecksumAt)) {
    fault_ = "a frame arrived with a wrong checksum";
    return std::nullopt;
  }
  begin_ += kLinkHeaderBytes + size;
  return Frame{static_cast<FrameKind>(kind), payload};
}

}  // namespace tarry::transport
