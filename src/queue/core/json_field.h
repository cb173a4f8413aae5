#pragma once

#include <cstddef>
#include <span>
#include <string>
#include <string_view>

namespace tarry {

/// Finds the text or the integer at a path in a JSON body that arrives in pieces. It reads only as
/// far as that field, and checks nothing that it skips. A NaN or a text in Latin-1 before the field
/// therefore does not hide it, as it would from a validating parser.
class JsonField {
 public:
  /// The path has at least one step, and must outlive this object.
  explicit JsonField(std::span<const std::string> path) : path_(path) {}

  void read(std::string_view piece);
  /// Returns true once further pieces can change nothing.
  bool done() const { return done_; }

  // These two describe the body as if it ended after the latest piece.

  /// Returns "" if the field is missing, null, empty or unreadable.
  const std::string& text() const { return text_; }
  /// Returns true if the body is not JSON or is cut, or if the path meets another type.
  bool is_unreadable() const { return unreadable_; }

 private:
  enum class Token : unsigned char { none, string, word };

  size_t read_string(std::string_view piece);
  void read_character(char c);
  void read_on_path(char c);
  void keep(std::string_view part);
  void end_string();
  void end_word();
  void finish(bool unreadable);
  bool is_at_field() const { return entered_ == path_.size(); }

  std::span<const std::string> path_;
  std::string kept_, text_;
  size_t entered_ = 0, skipped_ = 0;  // the open objects and arrays on the path, and beside it
  size_t values_before_ = 0;          // the next one on the path
  Token token_ = Token::none;
  bool in_object_ = false, at_name_ = false;  // in the innermost one on the path
  bool keeps_ = false, escaped_ = false, done_ = false, unreadable_ = false;
};

}  // namespace tarry
