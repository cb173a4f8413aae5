#pragma once

#include <array>
#include <memory>
#include <optional>
#include <span>

#include "tarrymq/cluster/link.h"

namespace tarry::transport {

inline constexpr size_t kLinkHeaderBytes = 12;
inline constexpr size_t kLinkPayloadBytesMax = kChangeFrameBytesMax;

/// Returns the header of the frame whose payload is the concatenation of `pieces`.
std::array<std::byte, kLinkHeaderBytes> link_frame_header(FrameKind kind,
                                                          std::span<const ByteSpan> pieces);

/// Cuts the bytes of a link into frames. The socket is read straight into its buffer, and frames
/// are used where they lie.
class LinkFrameReader {
 public:
  struct Frame {
    FrameKind kind = FrameKind::control;
    ByteSpan payload;  // It is valid until the next call of room().
  };

  LinkFrameReader();
  /// Returns where the next bytes go. Call it only after next() has returned nothing.
  std::span<std::byte> room();
  void add(size_t bytes) { end_ += bytes; }
  /// Returns nothing if it needs more bytes, or if there is a fault.
  std::optional<Frame> next();
  /// Returns null, or what is wrong with the stream.
  const char* fault() const { return fault_; }

 private:
  std::unique_ptr<std::byte[]> buffer_;
  size_t begin_ = 0, end_ = 0;
  const char* fault_ = nullptr;
};

}  // namespace tarry::transport
