#pragma once

#include <cstdint>
#include <cstring>
#include <string>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/runtime/bytes.h"

namespace tarry {

/// A content header's payload with further entries at the end of its table. It borrows both, and
/// joins them only when it is written. It parses nothing, so the entries' names must be new. A
/// payload that is cut off stays as it is.
class ExtendedHeader {
 public:
  ExtendedHeader(ByteSpan header, ByteSpan entries) : header_(header), entries_(entries) {
    const size_t size = header.size();
    if (size < kContentHeaderFixedBytes) [[unlikely]]
      return;
    const auto flags = load_be<uint16_t>(&header[kFlagsAt]);
    size_t at = kContentHeaderFixedBytes;
    for (const uint16_t text : {property_flag::content_type, property_flag::content_encoding}) {
      if ((flags & text) != 0) at += 1 + (at < size ? std::to_integer<size_t>(header[at]) : 0);
    }
    table_at_ = at;
    if ((flags & property_flag::headers) == 0) {
      gap_ = kLengthBytes;
    } else {
      at += kLengthBytes + (at + kLengthBytes <= size ? load_be<uint32_t>(&header[at]) : 0);
    }
    if (at <= size) back_at_ = at;
  }

  size_t size() const { return header_.size() + (back_at_ == 0 ? 0 : gap_ + entries_.size()); }

  /// Writes size() bytes.
  void write(std::byte* out) const {
    const size_t front = back_at_ == 0 ? header_.size() : back_at_;
    std::memcpy(out, header_.data(), front);
    if (back_at_ == 0) [[unlikely]]
      return;
    const size_t table_end = front + gap_ + entries_.size();
    out[kFlagsAt] |= std::byte{property_flag::headers >> 8};
    store_be(out + table_at_, static_cast<uint32_t>(table_end - table_at_ - kLengthBytes));
    std::memcpy(out + front + gap_, entries_.data(), entries_.size());
    std::memcpy(out + table_end, header_.data() + front, header_.size() - front);
  }
  /// The header must not lie in `buffer`.
  ByteSpan write(std::string& buffer) const {
    buffer.resize(size());
    write(reinterpret_cast<std::byte*>(buffer.data()));
    return as_bytes(buffer);
  }

 private:
  static constexpr size_t kFlagsAt = 12, kLengthBytes = sizeof(uint32_t);

  ByteSpan header_, entries_;
  size_t table_at_ = 0, back_at_ = 0;  // The second is 0 if the payload is cut off.
  size_t gap_ = 0;                     // for the length of a table that is new
};

}  // namespace tarry
