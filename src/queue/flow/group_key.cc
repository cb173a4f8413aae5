#include "queue/flow/group_key.h"

#include <algorithm>
#include <charconv>

#include "queue/core/json_field.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry {
namespace {

/// A stored content header has been checked, so its table can be found without parsing all of it.
ByteSpan table_of_stored(ByteSpan header) {
  size_t at = kContentHeaderFixedBytes;
  const uint16_t flags = header.size() < at ? 0 : load_be<uint16_t>(&header[at - 2]);
  for (const uint16_t text : {property_flag::content_type, property_flag::content_encoding}) {
    if ((flags & text) != 0 && at < header.size()) at += 1 + std::to_integer<size_t>(header[at]);
  }
  if ((flags & property_flag::headers) == 0 || at + 4 > header.size()) return {};
  return header.subspan(at,
                        std::min(header.size() - at, size_t{4} + load_be<uint32_t>(&header[at])));
}

}  // namespace

GroupKey::GroupKey(const GroupBy& by, const RecordView& record) {
  if (by.size() == 1) {
    text_ = value_of(by.front(), record).substr(0, kGroupKeyBytesMax);
    return;
  }
  std::string joined;
  for (const KeySource& source : by)
    joined.append(value_of(source, record).substr(0, kGroupKeyBytesMax)).push_back(',');
  if (joined.size() == by.size()) return;  // No source has a value.
  joined.pop_back();
  text_ = keep(joined.substr(0, kGroupKeyBytesMax));
}

std::string_view GroupKey::value_of(const KeySource& source, const RecordView& record) {
  using Kind = KeySource::Kind;
  if (source.kind == Kind::header) return field_of(source.header, record.header);
  if (source.kind == Kind::queue) return "*";
  if (source.kind == Kind::routing_key) return split_route(record.route).routing_key;
  if (source.kind == Kind::json) {
    lacks_body_ = record.body.in_file();
    return keep(json_field(as_text(record.body.bytes()), source.path));
  }
  return property_of(source, record.header);
}

std::string_view GroupKey::property_of(const KeySource& source, ByteSpan header) {
  using Kind = KeySource::Kind;
  if (source.kind == Kind::header) return field_of(source.header, header);
  const auto view = PropertiesView::parse(header);
  if (!view) return {};
  if (source.kind == Kind::message_id) return view->message_id.value_or("");
  if (source.kind == Kind::type) return view->type.value_or("");
  return (source.kind == Kind::user_id ? view->user_id : view->correlation_id).value_or("");
}

[[gnu::flatten]] std::string_view GroupKey::field_of(std::string_view name, ByteSpan header) {
  const auto field = find_field(table_of_stored(header), name);
  if (!field) return {};
  if (field->type == 'S' || field->type == 'x') return as_text(field->value);
  const auto number = field_integer(*field);
  if (!number) return {};
  return {digits_.data(), std::to_chars(digits_.begin(), digits_.end(), *number).ptr};
}

std::string group_in_log(const GroupBy& by, std::string_view key) {
  if (std::ranges::count(by, KeySource::Kind::json, &KeySource::kind) > 0) return "a group";
  return "group '" + std::string(key) + "'";
}

}  // namespace tarry
