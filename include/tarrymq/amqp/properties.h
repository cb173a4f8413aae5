#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

class TableWriter;

/// Bits of the property flags word, from content-type down (AMQP 0-9-1, 4.2.6.1).
namespace property_flag {
inline constexpr uint16_t content_type = 1 << 15, content_encoding = 1 << 14, headers = 1 << 13,
                          delivery_mode = 1 << 12, priority = 1 << 11, correlation_id = 1 << 10,
                          reply_to = 1 << 9, expiration = 1 << 8, message_id = 1 << 7,
                          timestamp = 1 << 6, type = 1 << 5, user_id = 1 << 4, app_id = 1 << 3,
                          cluster_id = 1 << 2;
}  // namespace property_flag

/// Reads one of those bits of a content header's payload.
inline bool has_property(ByteSpan header, uint16_t flag) {
  constexpr size_t kFlagsOffset = 12;
  return header.size() >= kFlagsOffset + 2 && (load_be<uint16_t>(&header[kFlagsOffset]) & flag);
}

/// The header in which a dead letter carries its latest attempts (retry-spec 47).
inline constexpr std::string_view kAttemptsHeader = "x-tarry-attempts";
/// These two describe one delivery, and are never stored (retry-spec 57 and 58).
inline constexpr std::string_view kReceiptHeader = "x-tarry-receipt",
                                  kLastAttemptHeader = "x-tarry-last-attempt";

/// A content header's payload looked at in place: class 60, weight, body size, flags, property
/// list. All views borrow the payload. Made by parse(), which walks everything once and checks it,
/// the header table included.
struct PropertiesView {
  uint64_t body_size = 0;
  uint16_t flags = 0;
  ByteSpan headers;           // the whole table with its length, empty if there is none
  size_t headers_offset = 0;  // where the table starts in the payload (or would start)
  uint8_t delivery_mode = 0;  // 0 if absent
  std::optional<uint8_t> priority;
  std::optional<std::string_view> expiration, user_id, reply_to, content_type, content_encoding,
      correlation_id, message_id, type, app_id, cluster_id;
  std::optional<uint64_t> timestamp;
  // What the header table holds at its top level, so that nobody has to look again.
  bool has_cc = false, has_bcc = false;
  bool has_receipt = false;  // It has kReceiptHeader or kLastAttemptHeader.
  bool has_delivery_count = false, has_death = false, has_delay = false;
  bool has_fault = false;  // A framework has marked the message for its error queue.

  /// `payload`: of a content header frame. The error text says what was malformed (it becomes 501).
  static Result<PropertiesView, std::string> parse(ByteSpan payload);
  /// The same into `out`, which is overwritten: for the hot path. False: malformed, `error` says
  /// what.
  static bool parse_into(ByteSpan payload, PropertiesView& out, std::string& error);
};

/// The header payload with another header table (empty table: no headers property). Everything else
/// byte for byte.
std::string with_headers(ByteSpan header_payload, const FieldTable& headers);
/// The same with `x-delivery-count` = count as signed 64-bit at the end of the table (replacing one
/// that is there). Appends to `out`; does not decode the table.
void append_with_delivery_count(std::string& out, ByteSpan header_payload,
                                const PropertiesView& view, int64_t count);
/// The same with any header whose value is a signed 64-bit integer.
void append_with_number(std::string& out, ByteSpan header_payload, const PropertiesView& view,
                        std::string_view name, uint64_t number);
/// The same with `x-delivery-count` and `x-last-error`, as a long string (retry-spec 35), replacing
/// one that is there. `count` 0: without a new x-delivery-count.
void append_with_last_error(std::string& out, ByteSpan header_payload, const PropertiesView& view,
                            int64_t count, std::string_view last_error);
/// The header payload without the entries of that name at the top level of its header table; all
/// else byte for byte (a table that becomes empty stays). For BCC, and x-delivery-count of a client
/// (retry-spec 15). Appends to `out`.
void append_without_header(std::string& out, ByteSpan header_payload, const PropertiesView& view,
                           std::string_view name);
/// The same without the two headers of a receipt. The view must have `has_receipt`.
std::string without_receipt(ByteSpan header_payload, const PropertiesView& view);
/// The header payload without its expiration property, and with other headers (dead-lettering).
std::string without_expiration(ByteSpan header_payload, const PropertiesView& view,
                               const TableWriter& headers);

/// A content header payload from values, for messages that the broker or HTTP makes.
struct PropertiesBuilder {
  std::optional<std::string> content_type, content_encoding, correlation_id, reply_to, expiration,
      message_id, type, user_id, app_id, cluster_id;
  std::optional<FieldTable> headers;
  std::optional<uint8_t> delivery_mode, priority;
  std::optional<uint64_t> timestamp;
  std::string build(uint64_t body_size) const;
};

}  // namespace tarry
