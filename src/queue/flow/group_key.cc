#include "queue/flow/group_key.h"

#include <charconv>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry {

GroupKey::GroupKey(const GroupBy& sources, const RecordView& record) {
  const KeySource& by = sources.front();
  using Source = KeySource::Kind;
  if (by.kind == Source::queue || by.kind == Source::routing_key) {
    text_ = by.kind == Source::queue ? "*" : split_route(record.route).routing_key;
    return;
  }
  const auto view = PropertiesView::parse(record.header);
  if (!view) return;
  if (by.kind != Source::header) {
    text_ = (by.kind == Source::user_id ? view->user_id : view->correlation_id).value_or("");
    return;
  }
  const auto field = find_field(view->headers, by.header);
  if (!field) return;
  if (field->type == 'S' || field->type == 'x') {
    text_ = as_text(field->value).substr(0, kGroupKeyBytesMax);
  } else if (const auto number = field_integer(*field)) {
    const char* end = std::to_chars(digits_.begin(), digits_.end(), *number).ptr;
    text_ = {digits_.data(), static_cast<size_t>(end - digits_.data())};
  }
}

}  // namespace tarry
