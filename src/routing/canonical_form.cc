#include "routing/canonical_form.h"

#include <algorithm>
#include <cmath>
#include <limits>
#include <vector>

namespace tarry {

namespace {

template <class Number>
void append_number(Number number, std::string& out) {
  out.append(reinterpret_cast<const char*>(&number), sizeof number);
}

void append_size(size_t size, std::string& out) { append_number(static_cast<uint32_t>(size), out); }

void append_entries(const FieldTable& table, std::string& out) {
  std::vector<const std::pair<std::string, FieldValue>*> sorted;
  sorted.reserve(table.entries.size());
  for (const auto& entry : table.entries) sorted.push_back(&entry);
  // Entries of the same name keep their order, because the first one counts.
  std::sort(sorted.begin(), sorted.end(), [](const auto* a, const auto* b) {
    const int order = a->first.compare(b->first);
    return order != 0 ? order < 0 : a < b;
  });
  for (const auto* entry : sorted) {
    append_size(entry->first.size(), out);
    out += entry->first;
    append_canonical_form(entry->second, out);
  }
}

struct CanonicalWriter {
  const FieldValue& field;
  std::string& out;

  void operator()(std::monostate) const { out += 'V'; }
  void operator()(bool value) const { out += value ? "t1" : "t0"; }
  void operator()(int64_t value) const {
    out += field.integer() ? 'l' : field.type;
    append_number(value, out);
  }
  void operator()(float value) const { (*this)(static_cast<double>(value)); }
  void operator()(double value) const {
    if (std::isnan(value)) value = std::numeric_limits<double>::quiet_NaN();
    out += 'd';
    append_number(value == 0 ? 0.0 : value, out);  // -0.0 equals 0.0
  }
  void operator()(FieldDecimal value) const {
    for (; value.scale > 0 && value.unscaled % 10 == 0; --value.scale) value.unscaled /= 10;
    out += 'D';
    append_number(value.scale, out);
    append_number(value.unscaled, out);
  }
  void operator()(const std::string& value) const {
    out += field.type;
    append_size(value.size(), out);
    out += value;
  }
  void operator()(const FieldArray& value) const {
    out += 'A';
    append_size(value.size(), out);
    for (const FieldValue& element : value) append_canonical_form(element, out);
  }
  void operator()(const FieldTable& value) const {
    out += 'F';
    append_size(value.entries.size(), out);
    append_entries(value, out);
  }
};

}  // namespace

std::string canonical_form(const FieldTable& table) {
  std::string out;
  append_entries(table, out);
  return out;
}

void append_canonical_form(const FieldValue& field, std::string& out) {
  std::visit(CanonicalWriter{field, out}, field.value);
}

}  // namespace tarry
