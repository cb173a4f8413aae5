#pragma once

#include <boost/container/small_vector.hpp>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/amqp/table_view.h"

namespace tarry {

/// Builds a table, or changes some entries of a checked one, without decoding or copying any value
/// before encode(). It borrows the table and all names and values. No name may exceed 255 bytes.
class TableWriter {
 public:
  explicit TableWriter(ByteSpan table = {});

  bool empty() const { return entries_.empty(); }
  bool has(std::string_view name) const;
  /// These replace the first entry of that name in place, or append one.
  void set(const FieldView& field) { entry(field.name) = {field, {}}; }
  void set_text(std::string_view name, std::string_view text) { set({name, 'S', as_bytes(text)}); }
  /// `type` is one of those that have 8 bytes.
  void set_number(std::string_view name, uint64_t number, char type = 'l') {
    entry(name) = {{name, type, {}}, number};
  }
  /// Removes every entry of that name.
  void erase(std::string_view name);
  void erase_prefixed(std::string_view prefix);

  /// Returns how many bytes encode() appends.
  size_t size() const;
  /// Appends the length and the entries.
  void encode(std::string& out) const;

 private:
  struct Entry {
    FieldView field;
    std::optional<uint64_t> number;  // stands for the field's value
  };
  Entry& entry(std::string_view name) {
    for (Entry& there : entries_) {
      if (there.field.name == name) return there;
    }
    return entries_.emplace_back();
  }

  boost::container::small_vector<Entry, 16> entries_;
};

}  // namespace tarry
