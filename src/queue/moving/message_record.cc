#include "tarrymq/queue/message_record.h"

#include <type_traits>

#include "tarrymq/amqp/table_writer.h"

namespace tarry {
namespace {

constexpr size_t kBodySizeAt = 4, kPropertyFlagsAt = 12;
constexpr std::string_view kHadNoHeaders = "bare";

/// A field that is 0 or empty is left out, and a reader ignores those that it does not know.
void visit_record(auto& record, const auto& number, const auto& text) {
  number("kind", record.kind);
  number("series", record.series);
  number("ordinal", record.source.ordinal);
  number("published", record.published_ms);
  number("due", record.due_ms);
  number("mark", record.birthmark);
  number("moved", record.is_moved);
  number("publish", record.is_publish);
  number("failed", record.failed_ms);
  number("count", record.counter);
  number("spared", record.spared);
  number("hops", record.hops);
  number("superseded", record.is_superseded);
  number("label", record.label);
  number("queue", record.source.queue);
  number("lane", record.source.lane);
  number("segment", record.source.segment);
  text("error", record.error);
  text("history", record.history);
  text("id", record.job_id);
}

/// Replaces the header table, or removes it if `headers` is null.
std::string with_table(ByteSpan header, const PropertiesView& view, const TableWriter* headers) {
  std::string out(as_text(header.first(view.headers_offset)));
  const auto flags = static_cast<uint16_t>(headers ? view.flags | property_flag::headers
                                                   : view.flags & ~property_flag::headers);
  store_be(&std::as_writable_bytes(std::span(out))[kPropertyFlagsAt], flags);
  if (headers) headers->encode(out);
  return out.append(as_text(header.subspan(view.headers_offset + view.headers.size())));
}

}  // namespace

std::string with_record(ByteSpan header, const MessageRecord& record, uint64_t body_bytes) {
  const auto view = PropertiesView::parse(header);
  if (!view) return {};
  TableWriter fields;
  visit_record(
      record,
      [&](std::string_view name, auto value) {
        const auto number = static_cast<uint64_t>(value);
        if (number != 0) fields.set_number(name, number);
      },
      [&](std::string_view name, const std::string& value) {
        if (!value.empty()) fields.set({name, 'x', as_bytes(value)});
      });
  if (view->headers.empty()) fields.set_number(kHadNoHeaders, 1);
  std::string encoded;
  fields.encode(encoded);
  TableWriter headers(view->headers);
  headers.set({kRecordHeader, 'F', as_bytes(encoded)});
  std::string out = with_table(header, *view, &headers);
  store_be(&std::as_writable_bytes(std::span(out))[kBodySizeAt], body_bytes);
  return out;
}

std::optional<MessageRecord> take_record(ByteSpan header, std::string& rest) {
  const auto view = PropertiesView::parse(header);
  const auto table = view ? find_field(view->headers, kRecordHeader) : std::nullopt;
  if (!table || table->type != 'F') return std::nullopt;
  MessageRecord record;
  bool had_no_headers = false;
  TableReader fields(table->value);
  for (FieldView field; fields.next(field);) {
    had_no_headers |= field.name == kHadNoHeaders;
    visit_record(
        record,
        [&]<class Number>(std::string_view name, Number& value) {
          if (name == field.name) value = static_cast<Number>(field_integer(field).value_or(0));
        },
        [&](std::string_view name, std::string& value) {
          if (name == field.name) value = as_text(field.value);
        });
  }
  if (record.kind > MessageRecord::Kind::failed_job) return std::nullopt;
  TableWriter headers(view->headers);
  headers.erase(kRecordHeader);
  rest = with_table(header, *view, had_no_headers && headers.empty() ? nullptr : &headers);
  return record;
}

}  // namespace tarry
