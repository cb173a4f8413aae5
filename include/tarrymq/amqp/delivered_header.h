#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/runtime/bytes.h"

namespace tarry {

/// Returns false if the content header certainly has no x-delivery-count. It does not parse it.
inline bool may_have_delivery_count(ByteSpan header) {
  constexpr std::string_view kNameWithLength = "\x10x-delivery-count";
  return header.size() > kContentHeaderFixedBytes + kNameWithLength.size() &&
         as_text(header).find(kNameWithLength) != std::string_view::npos;
}

/// The slow path of delivered_header().
ByteSpan rewrite_delivered_header(std::string& buffer, ByteSpan stored,
                                  std::optional<uint32_t> counter, std::string_view last_error);

/// Returns the content header that a consumer gets, which is `stored` or lies in `buffer`. It has
/// the counter if the queue shows one (retry-spec 14) and the last consumer's error text
/// (retry-spec 35). A message that arrived before its queue began to count may still have a
/// client's x-delivery-count, which is removed here (retry-spec 15).
inline ByteSpan delivered_header(std::string& buffer, ByteSpan stored,
                                 std::optional<uint32_t> counter, std::string_view last_error) {
  const bool sets_count = counter && (*counter > 0 || may_have_delivery_count(stored));
  if (!sets_count && last_error.empty()) return stored;
  return rewrite_delivered_header(buffer, stored, counter, last_error);
}

/// Sets x-acquired-count (retry-spec 55). `header` may lie in `buffer`, and the result does.
ByteSpan with_acquired_count(std::string& buffer, ByteSpan header, uint32_t count);

}  // namespace tarry
