#pragma once

#include <concepts>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace tarry {

/// Chooses fields of a JSON object, and of the objects in it.
class Fields {
 public:
  Fields() = default;  // all
  /// Each path is a name, or names with dots between them. Without paths, all fields are chosen.
  explicit Fields(std::span<const std::string> paths);

  bool all() const { return parts_.empty(); }
  bool wants(std::string_view name) const { return all() || part(name) != nullptr; }
  /// Returns what is chosen of a field that a path names, or null.
  const Fields* part(std::string_view name) const;

 private:
  void add(std::string_view path);

  std::string name_;
  std::vector<Fields> parts_;
};

/// Appends one JSON value to a string without building a tree, which would take ten times as long.
/// The string must not be used until the writer is destroyed. Names and texts may come from
/// clients, so bytes that are not UTF-8 become U+FFFD. The caller puts each name only once.
class JsonWriter {
 public:
  /// It leaves out what `fields` does not choose. They must outlive the writer.
  explicit JsonWriter(std::string& text, const Fields* fields = nullptr);
  /// Gives each element a line, and indents it as a part of a value that is `depth` levels deep.
  JsonWriter(std::string& text, size_t depth);
  ~JsonWriter();
  JsonWriter(const JsonWriter&) = delete;
  JsonWriter& operator=(const JsonWriter&) = delete;

  /// Writes the outermost value, or an element of an array. Other types need a write_json().
  template <class Value>
  void value(const Value& given) {
    if constexpr (requires { write_json(*this, given); }) {
      write_json(*this, given);
    } else if constexpr (std::same_as<Value, std::nullptr_t>) {
      word("null");
    } else if constexpr (std::same_as<Value, bool>) {
      word(given ? "true" : "false");
    } else if constexpr (std::unsigned_integral<Value>) {
      number(uint64_t{given});
    } else if constexpr (std::signed_integral<Value>) {
      number(int64_t{given});
    } else if constexpr (std::floating_point<Value>) {
      number(double{given});
    } else if constexpr (std::convertible_to<const Value&, std::string_view>) {
      text(given);
    } else if constexpr (requires { given.has_value(); }) {
      given ? value(*given) : word("null");
    } else {
      array([&] {
        for (const auto& element : given) value(element);
      });
    }
  }
  /// `fill` puts the fields.
  template <std::invocable Fill>
  void object(Fill fill) {
    const Fields* outer = open('{');
    fill();
    close('}', outer);
  }
  /// `fill` writes the values.
  template <std::invocable Fill>
  void array(Fill fill) {
    if (chosen_ != nullptr) return;
    const Fields* outer = open('[');
    fill();
    close(']', outer);
  }

  // These write a field of the open object if it is wanted, and call nothing otherwise.
  template <class Value>
  void put(std::string_view name, const Value& given) {
    if (field(name)) value(given);
  }
  template <std::invocable Make>
  void lazy(std::string_view name, Make make) {
    if (field(name)) value(make());
  }
  template <std::invocable Fill>
  void object(std::string_view name, Fill fill) {
    if (field(name)) object(fill);
  }
  template <std::invocable Fill>
  void array(std::string_view name, Fill fill) {
    if (field(name)) array(fill);
  }
  /// Writes null for "", which is RabbitMQ's way of saying "none".
  void put_name_or_null(std::string_view name, std::string_view given);
  /// Returns true if the field is wanted. The next value then belongs to it.
  bool field(std::string_view name);

  bool wants_all() const { return fields_ == nullptr; }
  bool wants(std::string_view name) const { return wants_all() || fields_->wants(name); }
  /// Chooses among the fields that the open object still gets.
  void want_only(const Fields& fields) { fields_ = &fields; }

 private:
  void word(std::string_view literal);
  void number(uint64_t given);
  void number(int64_t given);
  void number(double given);
  void text(std::string_view given);
  const Fields* open(char bracket);
  void close(char bracket, const Fields* outer);

  /// Writes what stands before a value, and makes room for `bytes` of it.
  void begin_value(size_t bytes);
  void new_line();
  void quote(std::string_view given, size_t bytes_after);
  void escape(std::string_view given, size_t bytes_after);
  void make_room(size_t bytes);
  void grow(size_t bytes);

  std::string& text_;
  char *at_, *end_;
  // Null stands for all. A value of which only parts are chosen is left out unless it is an object.
  const Fields *fields_ = nullptr, *chosen_ = nullptr;  // of the open object, and of the next value
  std::optional<std::string_view> name_;                // of the next value
  size_t depth_ = 0;
  bool indents_ = false, is_inside_ = false, is_first_ = true;
};

}  // namespace tarry
