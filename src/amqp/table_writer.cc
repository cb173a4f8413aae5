#include "tarrymq/amqp/table_writer.h"

#include <algorithm>
#include <span>

#include "tarrymq/amqp/method_writer.h"

namespace tarry {
namespace {

/// The view of a table includes its size, unlike those of the other types that have one.
bool needs_size(const FieldView& field) {
  return field.type == 'S' || field.type == 'x' || field.type == 'A';
}

}  // namespace

TableWriter::TableWriter(ByteSpan table) {
  TableReader reader(table);
  for (FieldView field; reader.next(field);) entries_.push_back({field, {}});
}

bool TableWriter::has(std::string_view name) const {
  return std::ranges::any_of(entries_, [name](const Entry& one) { return one.field.name == name; });
}

void TableWriter::erase(std::string_view name) {
  const auto is_named = [name](const Entry& one) { return one.field.name == name; };
  entries_.erase(std::remove_if(entries_.begin(), entries_.end(), is_named), entries_.end());
}

void TableWriter::erase_prefixed(std::string_view prefix) {
  const auto has_prefix = [prefix](const Entry& one) { return one.field.name.starts_with(prefix); };
  entries_.erase(std::remove_if(entries_.begin(), entries_.end(), has_prefix), entries_.end());
}

size_t TableWriter::size() const {
  size_t bytes = sizeof(uint32_t);
  for (const auto& [field, number] : entries_) {
    bytes += 2 + field.name.size() + (needs_size(field) ? sizeof(uint32_t) : 0) +
             (number ? sizeof *number : field.value.size());
  }
  return bytes;
}

void TableWriter::encode(std::string& out) const {
  const size_t start = out.size(), bytes = size();
  out.resize(start + bytes);
  MethodWriter writer(&std::as_writable_bytes(std::span(out))[start]);
  writer.integer(static_cast<uint32_t>(bytes - sizeof(uint32_t)));
  for (const auto& [field, number] : entries_) {
    writer.short_text(field.name);
    writer.octet(static_cast<uint8_t>(field.type));
    if (needs_size(field)) writer.integer(static_cast<uint32_t>(field.value.size()));
    number ? writer.integer(*number) : writer.raw(field.value);
  }
}

}  // namespace tarry
