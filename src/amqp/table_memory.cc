#include "tarrymq/amqp/table_memory.h"

namespace tarry {
namespace {

constexpr uint64_t kArgumentCopies = 8;

uint64_t claim_of_value(const FieldValue& field) {
  uint64_t bytes = kArgumentCopies * sizeof field;
  if (const auto* text = std::get_if<std::string>(&field.value)) {
    bytes += kArgumentCopies * text->size();
  } else if (const auto* table = std::get_if<FieldTable>(&field.value)) {
    bytes += claim_of_arguments(*table);
  } else if (const auto* array = std::get_if<FieldArray>(&field.value)) {
    for (const FieldValue& element : *array) bytes += claim_of_value(element);
  }
  return bytes;
}

}  // namespace

uint64_t claim_of_arguments(const FieldTable& arguments) {
  uint64_t bytes = 0;
  for (const auto& [name, value] : arguments.entries)
    bytes += kArgumentCopies * name.size() + claim_of_value(value);
  return bytes;
}

}  // namespace tarry
