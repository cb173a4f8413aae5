#include "queue/flow/group_key.h"

#include <algorithm>
#include <charconv>
#include <utility>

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

GroupKey::GroupKey(const FlowSettings& settings, const RecordView& record,
                   std::span<const JsonField> from_file)
    : from_file_(from_file), ordered_(settings.group_order != GroupOrder::none) {
  const GroupBy& by = *settings.group_by;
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
  if (source.kind != Kind::json) return property_of(source, record.header);
  if (!record.body.in_file()) {
    JsonField field(source.path);
    field.read(as_text(record.body.bytes()));
    return text_of(field);
  }
  if (from_file_.empty()) return unreadable();
  return text_of(std::exchange(from_file_, from_file_.subspan(1)).front());
}

[[gnu::noinline]] std::string_view GroupKey::text_of(const JsonField& field) {
  return field.is_unreadable() ? unreadable() : keep(field.text());
}

/// Such messages may belong together, so a queue with order makes them one group.
std::string_view GroupKey::unreadable() {
  unreadable_ = true;
  return ordered_ ? "?" : "";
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
  if (!number) return field->type == 'V' ? "" : unreadable();
  return {digits_.data(), std::to_chars(digits_.begin(), digits_.end(), *number).ptr};
}

bool reads_body(const GroupBy& by) {
  return std::ranges::count(by, KeySource::Kind::json, &KeySource::kind) > 0;
}

std::string group_in_log(const GroupBy& by, std::string_view key) {
  if (reads_body(by)) return "a group";
  return "group '" + std::string(key) + "'";
}

}  // namespace tarry
