#pragma once

#include <cstdint>
#include <nlohmann/json_fwd.hpp>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/broker/management/schedules.h"

namespace tarry {

/// Reads the fields of one object in a definitions file, and remembers the first thing that is
/// wrong. A value of another type is converted if it can mean only one thing, and null counts as
/// missing. The JSON value and the keys must outlive the reader, which one thread uses.
class EntryReader {
 public:
  explicit EntryReader(const nlohmann::json& entry) : entry_(entry) {}

  /// Unlike the other functions, this one counts a field that is null.
  bool has(const char* key) const;
  const nlohmann::json* find(const char* key);
  const nlohmann::json* require(const char* key);
  std::optional<std::string> text(const char* key);
  std::string required_text(const char* key);
  /// Reads a required text that must not be empty.
  std::string name(const char* key);
  std::optional<bool> flag(const char* key);
  std::optional<int64_t> integer(const char* key);
  std::optional<std::vector<std::string>> words(const char* key);
  /// Returns an empty object if the field is missing or wrong.
  const nlohmann::json& object(const char* key);
  /// Reads a table whose values keep their types, because the broker compares them with headers.
  FieldTable table(const char* key);
  /// Reads a table of settings. Each known setting, whose name is `prefix` and a policy key, is
  /// converted to its type.
  FieldTable settings(const char* key, std::string_view prefix);

  void fail(std::string reason);
  /// Takes over the error of the reader for the field `key`.
  void adopt_error(const char* key, const EntryReader& inner);
  const std::optional<std::string>& error() const { return error_; }
  /// Returns a sentence for each field that was not read and looks like a mistake. Other unknown
  /// fields are normal, because each broker exports some of its own.
  std::vector<std::string> suspect_fields() const;

 private:
  template <class T>
  std::optional<T> convert(const char* key, std::optional<T> (*conversion)(const nlohmann::json&),
                           const char* expected);
  FieldTable to_table(const char* key, const nlohmann::json& values);

  const nlohmann::json& entry_;
  std::vector<std::string_view> known_;
  std::optional<std::string> error_;
};

/// Reads and checks all of a schedule but its vhost, its name and its owner.
ScheduleRequest read_schedule(EntryReader& in);

/// Converts the known keys of a shovel, an upstream or a set of upstreams to their types.
nlohmann::json with_link_types(nlohmann::json value);

/// Whether the value is null, "", [] or {}. Templates write any of them for an empty part.
bool is_blank_json(const nlohmann::json& value);

}  // namespace tarry
