#include "amqp/append_be.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/amqp/table_writer.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {

namespace {

constexpr size_t kRewrittenFlagsAt = 12;
constexpr std::string_view kDeliveryCount = "x-delivery-count";
constexpr std::string_view kLastError = "x-last-error";

void append(std::string& out, ByteSpan bytes) { out.append(as_text(bytes)); }

/// Everything before the header table, with other flags.
void append_front(std::string& out, ByteSpan payload, const PropertiesView& view, uint16_t flags) {
  append(out, payload.first(kRewrittenFlagsAt));
  append_be(out, flags);
  append(out,
         payload.subspan(kContentHeaderFixedBytes, view.headers_offset - kContentHeaderFixedBytes));
}

/// Everything behind the header table.
ByteSpan back_of(ByteSpan payload, const PropertiesView& view) {
  return payload.subspan(view.headers_offset + view.headers.size());
}

/// Copies the table's entries but those of these names.
void append_entries_without(std::string& out, ByteSpan table, std::string_view name,
                            std::string_view other = {}) {
  const std::byte* entry = table.data() + 4;
  TableReader reader(table);
  FieldView field;
  while (reader.next(field)) {
    const std::byte* end = field.value.data() + field.value.size();
    if (field.name != name && (other.empty() || field.name != other)) append(out, {entry, end});
    entry = end;
  }
}

PropertiesView checked_view(ByteSpan payload) {
  PropertiesView view;
  std::string error;
  const bool well_formed = PropertiesView::parse_into(payload, view, error);
  TARRY_INVARIANT(
      well_formed);  // it was checked when it was published, and a record's checksum holds
  return view;
}

uint16_t flags_with_headers(const PropertiesView& view, bool has_headers) {
  return has_headers ? view.flags | property_flag::headers : view.flags & ~property_flag::headers;
}

}  // namespace

std::string with_headers(ByteSpan header_payload, const FieldTable& headers) {
  const PropertiesView view = checked_view(header_payload);
  std::string out;
  append_front(out, header_payload, view, flags_with_headers(view, !headers.empty()));
  if (!headers.empty()) headers.encode(out);
  append(out, back_of(header_payload, view));
  return out;
}

std::string without_expiration(ByteSpan header_payload, const PropertiesView& view,
                               const TableWriter& headers) {
  std::string out;
  out.reserve(header_payload.size() - view.headers.size() + headers.size());
  append_front(out, header_payload, view,
               flags_with_headers(view, !headers.empty()) & ~property_flag::expiration);
  if (!headers.empty()) headers.encode(out);
  ByteSpan back = back_of(header_payload, view);
  if (view.expiration) {
    const size_t at = as_bytes(*view.expiration).data() - 1 - back.data();  // its size octet
    append(out, back.first(at));
    back = back.subspan(at + 1 + view.expiration->size());
  }
  append(out, back);
  return out;
}

std::string without_receipt(ByteSpan header_payload, const PropertiesView& view) {
  std::string out;
  append_front(out, header_payload, view, view.flags);
  put_measured(
      out, [&] { append_entries_without(out, view.headers, kReceiptHeader, kLastAttemptHeader); });
  append(out, back_of(header_payload, view));
  return out;
}

void append_with_delivery_count(std::string& out, ByteSpan header_payload,
                                const PropertiesView& view, int64_t count) {
  append_with_number(out, header_payload, view, kDeliveryCount, static_cast<uint64_t>(count));
}

void append_with_number(std::string& out, ByteSpan header_payload, const PropertiesView& view,
                        std::string_view name, uint64_t number) {
  append_front(out, header_payload, view, view.flags | property_flag::headers);
  put_measured(out, [&] {
    if (!view.headers.empty()) append_entries_without(out, view.headers, name);
    out.append(1, static_cast<char>(name.size())).append(name).push_back('l');
    append_be(out, number);
  });
  append(out, back_of(header_payload, view));
}

void append_with_last_error(std::string& out, ByteSpan header_payload, const PropertiesView& view,
                            int64_t count, std::string_view last_error) {
  append_front(out, header_payload, view, view.flags | property_flag::headers);
  put_measured(out, [&] {
    if (!view.headers.empty()) {
      append_entries_without(out, view.headers, kLastError,
                             count > 0 ? kDeliveryCount : std::string_view());
    }
    const auto name = [&out](std::string_view text) {
      out.push_back(static_cast<char>(text.size()));
      out.append(text);
    };
    if (count > 0) {
      name(kDeliveryCount);
      out.push_back('l');
      append_be(out, static_cast<uint64_t>(count));
    }
    name(kLastError);
    out.push_back('S');
    append_be(out, static_cast<uint32_t>(last_error.size()));
    out.append(last_error);
  });
  append(out, back_of(header_payload, view));
}

void append_without_header(std::string& out, ByteSpan header_payload, const PropertiesView& view,
                           std::string_view name) {
  if (view.headers.empty()) return append(out, header_payload);
  append_front(out, header_payload, view, view.flags);
  put_measured(out, [&] { append_entries_without(out, view.headers, name); });
  append(out, back_of(header_payload, view));
}

std::string PropertiesBuilder::build(uint64_t body_size) const {
  std::string out;
  append_be(out, class_id::basic);
  append_be(out, uint16_t{0});
  append_be(out, body_size);
  append_be(out, uint16_t{0});
  uint16_t flags = 0;
  auto text = [&](const std::optional<std::string>& value, uint16_t flag) {
    if (!value) return;
    flags |= flag;
    const std::string_view cut = short_text(*value);
    out.push_back(static_cast<char>(cut.size()));
    out.append(cut);
  };
  auto octet = [&](std::optional<uint8_t> value, uint16_t flag) {
    if (!value) return;
    flags |= flag;
    out.push_back(static_cast<char>(*value));
  };
  text(content_type, property_flag::content_type);
  text(content_encoding, property_flag::content_encoding);
  if (headers) {
    flags |= property_flag::headers;
    headers->encode(out);
  }
  octet(delivery_mode, property_flag::delivery_mode);
  octet(priority, property_flag::priority);
  text(correlation_id, property_flag::correlation_id);
  text(reply_to, property_flag::reply_to);
  text(expiration, property_flag::expiration);
  text(message_id, property_flag::message_id);
  if (timestamp) {
    flags |= property_flag::timestamp;
    append_be(out, *timestamp);
  }
  text(type, property_flag::type);
  text(user_id, property_flag::user_id);
  text(app_id, property_flag::app_id);
  text(cluster_id, property_flag::cluster_id);
  store_be(reinterpret_cast<std::byte*>(out.data()) + kRewrittenFlagsAt, flags);
  return out;
}

}  // namespace tarry
