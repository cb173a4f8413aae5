#pragma once

#include <cstdint>
#include <functional>
#include <initializer_list>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/field_table.h"

namespace tarry::definition {

/// A field of a stored table. The member that goes with it decides its type.
struct Field {
  using Check = bool (*)(const FieldValue& of_the_right_type);

  Field(const char* n, bool written = true, Check check = nullptr)
      : name(n), is_written(written), is_understood(check) {}
  Field(const char* n, std::span<const std::string_view> w) : name(n), words(w) {}

  std::string_view name;
  bool is_written = true;  // If it is there, it is read and checked in any case.
  Check is_understood = nullptr;
  std::span<const std::string_view> words;  // the values of a text, if only some have a meaning
};

/// A function `fields(object, visit)` calls this for each member, in the stored order. It must name
/// all its fields whatever the object holds, because an empty object is used for checks. Each call
/// returns true if it has read the member. A missing field is read as empty if it would be written.
class Visitor {
 public:
  using Fields = std::function<void(Visitor&)>;
  virtual ~Visitor() = default;

  /// Names the members that are read from the parts of the key. A null skips a part.
  virtual void key(std::initializer_list<std::string*>) {}

  bool operator()(const Field& field, bool& member) { return visit_as('t', field, member); }
  bool operator()(const Field& field, int64_t& member) { return visit_as('l', field, member); }
  bool operator()(const Field& field, double& member) { return visit_as('d', field, member); }
  bool operator()(const Field& field, std::string& member) { return visit_as('S', field, member); }
  /// The table is kept whole, whatever names it has.
  bool operator()(const Field& field, FieldTable& member) { return visit_as('F', field, member); }
  bool operator()(const Field& field, uint64_t& member);
  bool operator()(const Field& field, std::vector<std::string>& member);
  /// It is written only if it is set.
  template <class T>
  bool operator()(Field field, std::optional<T>& member) {
    T value = member.value_or(T());
    field.is_written = field.is_written && member;
    const bool is_read = (*this)(field, value);
    if (is_read) member = std::move(value);
    return is_read;
  }

  /// A nested table with fields of its own. An empty one is read as missing.
  virtual bool table(const Field& field, const Fields& fields) = 0;

 private:
  /// `value` is the member's. Returns true if the member is to take it back.
  virtual bool visit(const Field& field, FieldValue& value) = 0;

  template <class T>
  bool visit_as(char type, const Field& field, T& member) {
    FieldValue value{type, member};
    const bool is_read = visit(field, value);
    if (is_read) member = std::move(std::get<T>(value.value));
    return is_read;
  }
};

FieldTable write_fields(const Visitor::Fields& fields);
void read_fields(std::span<const std::string> key_parts, const FieldTable& table,
                 const Visitor::Fields& fields);
/// Describes a field of `table` that is not understood, or returns "".
std::string check_fields(const FieldTable& table, const Visitor::Fields& fields,
                         const std::string& prefix = "");

/// Quotes stored bytes for a log line. A run of control characters becomes one space.
std::string quote_stored(std::string_view bytes);

}  // namespace tarry::definition
