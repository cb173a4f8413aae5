#include "queue/flow/group_key.h"

#include <algorithm>

#include "queue/core/json_field.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry {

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
  const auto view = PropertiesView::parse(header);
  if (!view) return {};
  if (source.kind == Kind::message_id) return view->message_id.value_or("");
  if (source.kind == Kind::type) return view->type.value_or("");
  if (source.kind != Kind::header)
    return (source.kind == Kind::user_id ? view->user_id : view->correlation_id).value_or("");
  const auto field = find_field(view->headers, source.header);
  if (!field) return {};
  if (field->type == 'S' || field->type == 'x') return as_text(field->value);
  const auto number = field_integer(*field);
  return number ? keep(std::to_string(*number)) : std::string_view();
}

std::string group_in_log(const GroupBy& by, std::string_view key) {
  if (std::ranges::count(by, KeySource::Kind::json, &KeySource::kind) > 0) return "a group";
  return "group '" + std::string(key) + "'";
}

}  // namespace tarry
