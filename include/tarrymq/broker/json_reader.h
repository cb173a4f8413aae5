#pragma once

#include <cstdint>
#include <nlohmann/json_fwd.hpp>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/field_table.h"

namespace tarry {

/// What a client of AMQP can declare: a frame as it comes.
inline constexpr size_t kArgumentBytesMax = 128 << 10;

/// Reads the fields of one JSON object, and remembers the first thing that is wrong. A field that
/// is missing, null or wrong gives the fallback. The object must outlive the reader, which one
/// thread uses.
class JsonReader {
 public:
  /// Templates write definitions files, so a lenient reader converts each value of another type
  /// that can mean only one thing. The other only takes flags and integers in quotes.
  enum Manner : uint8_t { strict, lenient };

  explicit JsonReader(const nlohmann::json& body, Manner manner = strict)
      : body_(body), manner_(manner) {}

  const nlohmann::json& body() const { return body_; }
  bool is_lenient() const { return manner_ == lenient; }

  bool has(const char* key) const { return find(key) != nullptr; }
  const nlohmann::json* find(const char* key) const;
  const nlohmann::json* require(const char* key);
  std::optional<std::string> optional_text(const char* key);
  std::string text(const char* key, std::string fallback = "");
  std::string required_text(const char* key);
  /// Reads a required text that must not be empty.
  std::string name(const char* key);
  std::optional<bool> optional_flag(const char* key);
  bool flag(const char* key, bool fallback) { return optional_flag(key).value_or(fallback); }
  int64_t integer(const char* key, int64_t fallback, int64_t min = INT64_MIN,
                  int64_t max = INT64_MAX);
  /// Reads a list of strings, or a text with commas between them.
  std::optional<std::vector<std::string>> optional_words(const char* key);
  std::vector<std::string> words(const char* key);
  const nlohmann::json& object(const char* key);
  /// Reads a table whose values keep their types, because the broker compares them with headers.
  FieldTable table(const char* key);
  /// Reads a table of settings. A lenient reader converts each known setting, whose name is
  /// `prefix` and a policy key, to its type.
  FieldTable settings(const char* key, std::string_view prefix);

  void fail(std::string reason);
  /// Takes over the failure of the reader for the field `key`.
  void adopt_failure(const char* key, const JsonReader& inner);
  const std::optional<std::string>& reason() const { return reason_; }

  /// Whether any of the functions above has been given this key.
  bool knows(std::string_view key) const;
  void note(std::string sentence) { notes_.push_back(std::move(sentence)); }
  /// Returns the notes, and a sentence for each field that was not read and looks like a mistake.
  /// Other unknown fields are normal, because each broker exports some of its own.
  std::vector<std::string> notes() const;

 private:
  void refuse(const char* key, const std::string& expected, const nlohmann::json& value);
  FieldTable to_table(const char* key, const nlohmann::json& values);

  const nlohmann::json& body_;
  Manner manner_;
  mutable std::vector<std::string> known_;
  std::vector<std::string> notes_;
  std::optional<std::string> reason_;
};

/// Converts the known keys of a shovel, an upstream or a set of upstreams to their types.
nlohmann::json with_link_types(nlohmann::json value);

/// Whether the value is null, "", [] or {}. Templates write any of them for an empty part.
bool is_blank_json(const nlohmann::json& value);

}  // namespace tarry
