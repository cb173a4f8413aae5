#include "routing/header_conditions.h"

#include <bit>
#include <tuple>

#include "routing/canonical_form.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {

HeaderConditions::Probe HeaderConditions::probe_of(const Names::Entry& name,
                                                   const FieldValue& value, std::string& buffer) {
  // Clients differ in whether they send a string as a text or as a byte array.
  if (const auto* bytes = std::get_if<std::string>(&value.value)) return {{&name, 'S', *bytes}};
  append_canonical_form(value, buffer);
  return {{&name, buffer[0], std::string_view(buffer).substr(1)}};
}

HeaderConditions::Condition& HeaderConditions::acquire(std::string_view name,
                                                       const FieldValue& value) {
  Names::Entry& named = names_.find_or_add(name);
  std::string buffer;
  Condition& condition = conditions_.find_or_add(probe_of(named, value, buffer));
  if (condition.value++ == 0) {
    ++named.value.conditions;
    if (condition.key.kind == 'V') ++named.value.presence;
    if (condition.key.kind == 'T') ++named.value.timestamps;
  }
  return condition;
}

void HeaderConditions::release(Condition& condition) {
  if (--condition.value != 0) return;
  Names::Entry& named = *names_.find(condition.key.name->key);
  if (condition.key.kind == 'V') --named.value.presence;
  if (condition.key.kind == 'T') --named.value.timestamps;
  conditions_.erase(condition);
  if (--named.value.conditions == 0) names_.erase(named);
}

HeaderConditions::Condition& HeaderConditions::get(std::string_view name, const FieldValue& value) {
  const Names::Entry* named = names_.find(name);
  std::string buffer;
  Condition* condition = named ? conditions_.find(probe_of(*named, value, buffer)) : nullptr;
  TARRY_INVARIANT(condition != nullptr);
  return *condition;
}

bool HeaderConditions::rarer(const Condition* a, const Condition* b) {
  // The classes are a factor of 16 apart, so the order seldom changes as bindings are added.
  const auto class_a = (std::bit_width(a->value) - 1) / 4;
  const auto class_b = (std::bit_width(b->value) - 1) / 4;
  return std::tie(class_a, a->key.name->key, a->key.kind, a->key.bytes) <
         std::tie(class_b, b->key.name->key, b->key.kind, b->key.bytes);
}

void HeaderConditions::append_met(const MessageHeaders& headers,
                                  std::vector<const Condition*>& out) const {
  if (names_.size() <= headers.fields().size()) {
    names_.for_each([&](const Names::Entry& name) {
      if (const FieldView* header = headers.find(name.key)) append_met(name, *header, out);
    });
    return;
  }
  for (const FieldView& header : headers.fields()) {
    const Names::Entry* name = names_.find(header.name);
    if (name != nullptr && headers.find(header.name) == &header) append_met(*name, header, out);
  }
}

void HeaderConditions::append_met(const Names::Entry& name, const FieldView& header,
                                  std::vector<const Condition*>& out) const {
  const auto append = [&](const Probe& probe) {
    if (const Condition* condition = conditions_.find(probe)) out.push_back(condition);
  };
  const Counts& counts = name.value;
  if (counts.presence != 0) append({{&name, 'V', {}}});
  if (counts.presence == counts.conditions || header.type == 'V') return;
  if (header.type == 'S' || header.type == 'x') {
    append({{&name, 'S', as_text(header.value)}});
  } else if (const auto integer = field_integer(header)) {
    const std::string_view bytes(reinterpret_cast<const char*>(&*integer), sizeof *integer);
    append({{&name, 'l', bytes}});
    // RabbitMQ reads a timestamp in a binding as an integer.
    if (counts.timestamps != 0 && *integer >= 0) append({{&name, 'T', bytes}});
  } else {
    std::string buffer;
    append(probe_of(name, field_value(header), buffer));
  }
}

}  // namespace tarry
