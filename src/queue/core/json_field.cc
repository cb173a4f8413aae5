#include "queue/core/json_field.h"

#include <nlohmann/json.hpp>
#include <utility>

#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

constexpr size_t kKeptBytesMax = size_t{64} << 10, kNever = SIZE_MAX;
constexpr std::string_view kByteOrderMark = "\xEF\xBB\xBF";

bool is_json_space(char c) { return c == ' ' || c == '\n' || c == '\r' || c == '\t'; }

/// A string with an invalid escape stays as it is written.
std::string unescaped(std::string written) {
  if (written.find('\\') == std::string::npos) return written;
  auto value = nlohmann::json::parse('"' + written + '"', nullptr, false);
  return value.is_string() ? std::move(value.get_ref<std::string&>()) : std::move(written);
}

}  // namespace

void JsonField::read(std::string_view piece) {
  if (!done_ && !piece.empty()) unreadable_ = true;  // It is cut until its end has been seen.
  for (size_t at = 0; at < piece.size() && !done_;) {
    if (token_ == Token::string) {
      at += read_string(piece.substr(at));
    } else {
      read_character(piece[at++]);
    }
  }
}

/// Reads up to the next quote, and returns how many bytes that were.
size_t JsonField::read_string(std::string_view piece) {
  const std::string_view part = piece.substr(0, piece.find('"'));
  const size_t slashes = part.size() - (part.find_last_not_of('\\') + 1);
  escaped_ = (slashes % 2 == 1) != (escaped_ && slashes == part.size());
  keep(part);
  if (part.size() == piece.size()) return part.size();
  std::exchange(escaped_, false) ? keep("\"") : end_string();
  return part.size() + 1;
}

void JsonField::read_character(char c) {
  if (token_ == Token::word) {
    const bool ends = is_json_space(c) || c == ',' || c == '}' || c == ']';
    return ends ? end_word() : keep({&c, 1});
  }
  if (skipped_ == 0) return read_on_path(c);
  if (c == '"') token_ = Token::string;
  if (c == '{' || c == '[') ++skipped_;
  if (c == '}' || c == ']') --skipped_;
}

void JsonField::read_on_path(char c) {
  if (is_json_space(c)) return;
  const bool opens = c == '{' || c == '[';
  if (entered_ == 0 && !opens) {
    if (kByteOrderMark.find(c) == std::string_view::npos) finish(true);
    return;
  }
  if (c == '}' || c == ']') return finish(false);
  if (c == ',' || c == ':') {
    at_name_ = c == ',' && in_object_;
    if (c == ',') --values_before_;
    return;
  }
  if (at_name_ && c != '"') return finish(true);
  if (!at_name_ && values_before_ != 0) {
    if (c == '"') token_ = Token::string;
    if (opens) ++skipped_;
    return;
  }
  if (opens) {
    if (is_at_field()) return finish(true);
    at_name_ = in_object_ = c == '{';
    values_before_ = in_object_ ? kNever : whole_number<size_t>(path_[entered_]).value_or(kNever);
    if (!in_object_ && values_before_ == kNever) return finish(true);
    ++entered_;
    return;
  }
  if (!at_name_ && !is_at_field()) return finish(c != 'n');  // Only null has no fields.
  token_ = c == '"' ? Token::string : Token::word;
  keeps_ = true;
  kept_.assign(token_ == Token::word ? 1 : 0, c);
}

void JsonField::keep(std::string_view part) {
  if (keeps_) kept_.append(part.substr(0, kKeptBytesMax - kept_.size()));
}

void JsonField::end_string() {
  token_ = Token::none;
  if (!std::exchange(keeps_, false)) return;
  std::string text = unescaped(std::move(kept_));
  if (at_name_) {
    values_before_ = text == path_[entered_ - 1] ? 0 : kNever;
    return;
  }
  text_ = std::move(text);
  finish(false);
}

void JsonField::end_word() {
  const size_t sign = kept_.starts_with('-') ? 1 : 0;
  const bool is_integer =
      kept_.size() > sign && kept_.find_first_not_of("0123456789", sign) == std::string::npos;
  finish(!is_integer && kept_ != "null");
  if (is_integer) text_ = std::move(kept_);
}

void JsonField::finish(bool unreadable) {
  done_ = true;
  unreadable_ = unreadable;
}

}  // namespace tarry
