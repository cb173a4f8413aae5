#include "queue/jobs/header_filter.h"

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/amqp/properties.h"

namespace tarry {

bool header_matches(ByteSpan header, const std::string& name,
                    const std::optional<std::string>& value) {
  auto view = PropertiesView::parse(header);
  if (!view || view->headers.empty()) return false;
  auto table = FieldTable::decode(view->headers);
  if (!table) return false;
  const FieldValue* found = table->find(name);
  if (!found) return false;
  if (!value) return true;
  if (const std::string* text = found->text()) return *text == *value;
  if (auto flag = found->boolean()) return *value == (*flag ? "true" : "false");
  if (auto number = found->integer()) return *value == std::to_string(*number);
  return false;
}

}  // namespace tarry
