#pragma once

#include <algorithm>
#include <nlohmann/json.hpp>
#include <set>
#include <string>
#include <string_view>
#include <vector>

namespace tarry {

/// Reads JSON text for what the parsed value does not show: the place of a syntax error, and keys
/// that an object has twice. It is all in this header because tarrymqctl links none of the modules.
/// The text must outlive the object.
class JsonSyntax final : private nlohmann::json_sax<nlohmann::json> {
 public:
  explicit JsonSyntax(std::string_view text) : text_(text) {
    if (text_.starts_with("\xef\xbb\xbf")) text_.remove_prefix(3);
    nlohmann::json_sax<nlohmann::json>* handler = this;
    nlohmann::json::sax_parse(text_, handler);
  }

  /// For example "line 3, column 7: unexpected '}'; expected ']'". It is empty for valid JSON.
  const std::string& error() const { return error_; }
  const std::set<std::string>& repeated_keys() const { return repeated_keys_; }

 private:
  bool null() override { return true; }
  bool boolean(bool) override { return true; }
  bool number_integer(number_integer_t) override { return true; }
  bool number_unsigned(number_unsigned_t) override { return true; }
  bool number_float(number_float_t, const string_t&) override { return true; }
  bool string(string_t&) override { return true; }
  bool binary(binary_t&) override { return true; }
  bool start_array(size_t) override { return true; }
  bool end_array() override { return true; }
  bool start_object(size_t) override {
    open_objects_.emplace_back();
    return true;
  }
  bool end_object() override {
    open_objects_.pop_back();
    return true;
  }
  bool key(string_t& name) override {
    if (!open_objects_.back().insert(name).second) repeated_keys_.insert(name);
    return true;
  }

  bool parse_error(size_t bytes_read, const std::string& token,
                   const nlohmann::json::exception& failure) override {
    const std::string_view message = failure.what();
    const size_t back = message.find(" - unexpected string literal") != std::string_view::npos
                            ? token.size()  // This points at the opening quote.
                            : 1;
    const size_t at = std::min(bytes_read - std::min(back, bytes_read), text_.size());
    const std::string_view before = text_.substr(0, at);
    const std::string_view line = before.substr(before.rfind('\n') + 1);
    const auto starts_character = [](char c) {
      return (static_cast<unsigned char>(c) & 0xc0) != 0x80;
    };
    error_ = "line " + std::to_string(std::ranges::count(before, '\n') + 1) + ", column " +
             std::to_string(std::ranges::count_if(line, starts_character) + 1) + ": " +
             cause(at, message);
    return false;
  }

  std::string cause(size_t at, std::string_view message) const {
    const size_t previous = text_.substr(0, at).find_last_not_of(" \t\r\n");
    if (at == text_.size())
      return previous == std::string_view::npos ? "the text is empty" : "the text ends too early";
    if (text_.substr(0, 4).find('\0') != std::string_view::npos)
      return "the text is not encoded as UTF-8";
    const size_t dash = message.find(" - ");
    if (dash == std::string_view::npos) return "the number is too large";
    // The library goes on to quote the input, which may be a password or very long.
    message = message.substr(dash + 3);
    message = message.substr(0, message.find("; last read: "));
    if (message.starts_with("invalid string")) return std::string(message);
    const char found = text_[at];
    if ((found == ']' || found == '}') && previous != std::string_view::npos &&
        text_[previous] == ',') {
      return std::string("a comma before '") + found + "' is not allowed";
    }
    if (found == '/' || found == '#') return "comments are not allowed";
    if (message == "invalid literal")
      return "unexpected character; keys and strings must be in double quotes";
    return std::string(message);
  }

  std::string_view text_;
  std::string error_;
  std::vector<std::set<std::string>> open_objects_;
  std::set<std::string> repeated_keys_;
};

}  // namespace tarry
