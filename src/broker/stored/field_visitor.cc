#include "broker/stored/field_visitor.h"

#include <algorithm>

namespace tarry::definition {
namespace {

struct FieldWriter final : Visitor {
  bool visit(const Field& field, FieldValue& value) override {
    if (field.is_written) written.set(field.name, std::move(value));
    return false;
  }
  bool table(const Field& field, const Fields& fields) override {
    if (field.is_written) written.set(field.name, FieldValue::table(write_fields(fields)));
    return false;
  }

  FieldTable written;
};

struct FieldReader final : Visitor {
  FieldReader(std::span<const std::string> k, const FieldTable& from) : parts(k), stored(from) {}

  void key(std::initializer_list<std::string*> members) override {
    for (size_t i = 0; i < members.size() && i < parts.size(); ++i) {
      if (std::string* member = std::data(members)[i]) *member = parts[i];
    }
  }
  bool visit(const Field& field, FieldValue& value) override {
    const FieldValue* found = stored.find(field.name);
    if (found) value = *found;
    if (!found && field.is_written) std::visit([](auto& held) { held = {}; }, value.value);
    return found || field.is_written;
  }
  bool table(const Field& field, const Fields& fields) override {
    const FieldValue* found = stored.find(field.name);
    if (!found || found->table()->empty()) return false;
    read_fields({}, *found->table(), fields);
    return true;
  }

  std::span<const std::string> parts;
  const FieldTable& stored;
};

struct FieldChecker final : Visitor {
  FieldChecker(const FieldTable& from, const std::string& path) : stored(from), prefix(path) {}

  bool visit(const Field& field, FieldValue& value) override {
    check(field, value.type);
    return false;
  }
  bool table(const Field& field, const Fields& fields) override {
    if (const FieldValue* value = check(field, 'F'))
      fault = check_fields(*value->table(), fields, prefix + std::string(field.name) + ".");
    return false;
  }

  /// Returns the stored value if there is one, and nothing is wrong so far.
  const FieldValue* check(const Field& field, char type) {
    const FieldValue* value = fault.empty() ? stored.find(field.name) : nullptr;
    if (!value) return nullptr;
    known.push_back(value);
    const auto is_text = [](const FieldValue& one) { return one.type == 'S'; };
    if (value->type != type || (type == 'A' && !std::ranges::all_of(*value->array(), is_text))) {
      fault = "an unknown type of value in the field " + quoted(field.name);
    } else if ((field.is_understood && !field.is_understood(*value)) ||
               (!field.words.empty() && std::ranges::count(field.words, *value->text()) == 0)) {
      fault =
          value->text() ? "the unknown value " + quote_stored(*value->text()) : "an unknown value";
      fault += " in the field " + quoted(field.name);
    }
    return fault.empty() ? value : nullptr;
  }
  std::string quoted(std::string_view name) const {
    return quote_stored(prefix + std::string(name));
  }

  const FieldTable& stored;
  const std::string& prefix;
  std::vector<const FieldValue*> known;
  std::string fault;
};

}  // namespace

bool Visitor::operator()(const Field& field, uint64_t& member) {
  auto number = static_cast<int64_t>(member);
  const bool is_read = visit_as('l', field, number);
  member = static_cast<uint64_t>(number);
  return is_read;
}

bool Visitor::operator()(const Field& field, std::vector<std::string>& member) {
  FieldArray texts;
  for (const std::string& text : member) texts.push_back(FieldValue::text(text));
  if (!visit_as('A', field, texts)) return false;
  member.clear();
  for (const FieldValue& text : texts) member.push_back(std::get<std::string>(text.value));
  return true;
}

FieldTable write_fields(const Visitor::Fields& fields) {
  FieldWriter writer;
  fields(writer);
  return std::move(writer.written);
}

void read_fields(std::span<const std::string> key_parts, const FieldTable& table,
                 const Visitor::Fields& fields) {
  FieldReader reader(key_parts, table);
  fields(reader);
}

std::string check_fields(const FieldTable& table, const Visitor::Fields& fields,
                         const std::string& prefix) {
  FieldChecker checker(table, prefix);
  fields(checker);
  if (!checker.fault.empty()) return checker.fault;
  for (const auto& [name, value] : table.entries) {
    if (table.find(name) != &value) return "the field " + checker.quoted(name) + " twice";
    if (std::ranges::count(checker.known, &value) == 0)
      return "the unknown field " + checker.quoted(name);
  }
  return {};
}

std::string quote_stored(std::string_view bytes) {
  std::string shown;
  for (const char c : bytes.substr(0, 300)) {
    if (static_cast<unsigned char>(c) >= ' ')
      shown += c;
    else if (!shown.ends_with(' '))
      shown += ' ';
  }
  return "'" + shown + "'";
}

}  // namespace tarry::definition
