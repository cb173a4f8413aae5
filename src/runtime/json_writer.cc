#include "tarrymq/runtime/json_writer.h"

#include <fmt/format.h>

#include <algorithm>
#include <charconv>
#include <cmath>
#include <cstring>
#include <utility>

#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

constexpr size_t kJsonNumberBytesMax = 32;

/// Sets the top bit of some byte if one is a control character, a quote, a backslash or beyond
/// ASCII.
constexpr uint64_t special_bytes(uint64_t bytes) {
  constexpr uint64_t kEach = 0x0101'0101'0101'0101;
  return (bytes | (bytes - kEach * ' ') | ((bytes ^ (kEach * '"')) - kEach) |
          ((bytes ^ (kEach * '\\')) - kEach)) &
         (kEach * 0x80);
}

template <class Word>
uint64_t copy_word(const char* from, char* to) {
  Word word = 0;
  std::memcpy(&word, from, sizeof word);
  std::memcpy(to, &word, sizeof word);
  return word;
}

/// Copies a text several bytes at a time. Returns false, perhaps early, if it needs a closer look.
[[gnu::always_inline]] inline bool copy_plain_text(const char* from, size_t size, char* to) {
  if (size >= 8) {
    for (size_t at = 0; at < size - 8; at += 8) {
      if (special_bytes(copy_word<uint64_t>(from + at, to + at)) != 0) return false;
    }
    return special_bytes(copy_word<uint64_t>(from + size - 8, to + size - 8)) == 0;
  }
  if (size >= 4) {
    const uint64_t last = copy_word<uint32_t>(from + size - 4, to + size - 4);
    return special_bytes(copy_word<uint32_t>(from, to) | last << 32) == 0;
  }
  uint64_t bytes = 0x2020'2020'2020'2020;
  for (size_t at = 0; at < size; ++at) bytes = bytes << 8 | copy_word<uint8_t>(from + at, to + at);
  return special_bytes(bytes) == 0;
}

/// Unicode recommends one U+FFFD for the longest sequence that could have begun a character.
size_t broken_character_size(std::string_view text) {
  for (size_t size = std::min<size_t>(text.size(), 3); size > 1; --size) {
    if (first_character(std::string(text.substr(0, size)) + "\x80\x80").size_bytes > size)
      return size;
  }
  return 1;
}

}  // namespace

Fields::Fields(std::span<const std::string> paths) {
  for (const std::string& path : paths) add(path);
}

void Fields::add(std::string_view path) {
  constexpr size_t kDepthMax = 64;  // It bounds the recursion of the destructor.
  Fields* here = this;
  for (size_t depth = 1;; ++depth) {
    const size_t dot = depth < kDepthMax ? path.find('.') : std::string_view::npos;
    const auto found = std::ranges::find(here->parts_, path.substr(0, dot), &Fields::name_);
    if (found != here->parts_.end() && found->all()) return;
    here = found != here->parts_.end() ? &*found : &here->parts_.emplace_back();
    here->name_ = path.substr(0, dot);
    if (dot == std::string_view::npos) return here->parts_.clear();
    path.remove_prefix(dot + 1);
  }
}

const Fields* Fields::part(std::string_view name) const {
  const auto found = std::ranges::find(parts_, name, &Fields::name_);
  return found == parts_.end() ? nullptr : &*found;
}

JsonWriter::JsonWriter(std::string& text, const Fields* fields)
    : text_(text),
      at_(text.data() + text.size()),
      end_(at_),
      chosen_(fields == nullptr || fields->all() ? nullptr : fields) {}

JsonWriter::JsonWriter(std::string& text, size_t depth) : JsonWriter(text) {
  depth_ = depth;
  indents_ = true;
}

JsonWriter::~JsonWriter() { text_.resize(static_cast<size_t>(at_ - text_.data())); }

void JsonWriter::grow(size_t bytes) {
  const auto used = static_cast<size_t>(at_ - text_.data());
  text_.resize(used);
  const size_t size = std::max(used + bytes, text_.capacity());
  text_.resize_and_overwrite(size, [size](char*, size_t) { return size; });
  at_ = text_.data() + used;
  end_ = text_.data() + size;
}

inline void JsonWriter::make_room(size_t bytes) {
  if (static_cast<size_t>(end_ - at_) < bytes) [[unlikely]]
    grow(bytes);
}

[[gnu::always_inline]] inline void JsonWriter::quote(std::string_view given, size_t bytes_after) {
  make_room(given.size() + 2 + bytes_after);
  char* const start = at_;
  *start = '"';
  if (copy_plain_text(given.data(), given.size(), start + 1)) [[likely]] {
    at_ = start + 1 + given.size();
  } else {
    at_ = start + 1;
    escape(given, 1 + bytes_after);
  }
  *at_++ = '"';
}

void JsonWriter::escape(std::string_view given, size_t bytes_after) {
  constexpr std::string_view kSpecial = "\"\\\b\f\n\r\t", kLetters = "\"\\bfnrt";
  while (!given.empty()) {
    make_room(given.size() + 6 + bytes_after);
    if (given.size() >= 8 && copy_plain_text(given.data(), 8, at_)) {
      at_ += 8;
      given.remove_prefix(8);
      continue;
    }
    const auto byte = static_cast<unsigned char>(given.front());
    size_t size = byte < 0x80 ? 1 : first_character(given).size_bytes;
    if (size == 0) {
      size = broken_character_size(given);
      at_ = std::ranges::copy(std::string_view("\xEF\xBF\xBD"), at_).out;
    } else if (byte >= ' ' && byte != '"' && byte != '\\') {
      for (size_t i = 0; i < size; ++i) *at_++ = given[i];
    } else if (const size_t special = kSpecial.find(given.front()); special < kSpecial.size()) {
      *at_++ = '\\';
      *at_++ = kLetters[special];
    } else {
      at_ = fmt::format_to(at_, "\\u{:04x}", byte);
    }
    given.remove_prefix(size);
  }
}

void JsonWriter::new_line() {
  make_room(2 * depth_ + 2);
  *at_++ = '\n';
  at_ = std::fill_n(at_, 2 * depth_, ' ');
}

void JsonWriter::begin_value(size_t bytes) {
  make_room(1 + bytes);
  if (!std::exchange(is_first_, false)) *at_++ = ',';
  if (indents_ && is_inside_) new_line();
  if (!name_) return make_room(bytes);
  quote(*std::exchange(name_, std::nullopt), 2 + bytes);
  *at_++ = ':';
  if (indents_) *at_++ = ' ';
}

bool JsonWriter::field(std::string_view name) {
  chosen_ = fields_ == nullptr ? nullptr : fields_->part(name);
  if (fields_ != nullptr && chosen_ == nullptr) return false;
  if (chosen_ != nullptr && chosen_->all()) chosen_ = nullptr;
  name_ = name;
  return true;
}

const Fields* JsonWriter::open(char bracket) {
  begin_value(1);
  *at_++ = bracket;
  ++depth_;
  is_first_ = is_inside_ = true;
  return std::exchange(fields_, std::exchange(chosen_, nullptr));
}

void JsonWriter::close(char bracket, const Fields* outer) {
  --depth_;
  if (!std::exchange(is_first_, false) && indents_) new_line();
  make_room(1);
  *at_++ = bracket;
  fields_ = outer;
  chosen_ = nullptr;
  name_.reset();
}

void JsonWriter::word(std::string_view literal) {
  if (chosen_ != nullptr) return;
  begin_value(literal.size());
  for (const char c : literal) *at_++ = c;
}

void JsonWriter::number(uint64_t given) {
  if (chosen_ != nullptr) return;
  begin_value(kJsonNumberBytesMax);
  at_ = std::to_chars(at_, end_, given).ptr;
}

void JsonWriter::number(int64_t given) {
  if (chosen_ != nullptr) return;
  begin_value(kJsonNumberBytesMax);
  at_ = std::to_chars(at_, end_, given).ptr;
}

/// A whole number keeps its point, so that a reader gives it the same type as other values.
void JsonWriter::number(double given) {
  if (given == 0 && !std::signbit(given)) return word("0.0");  // Most rates are.
  if (!std::isfinite(given)) return word("null");
  std::string digits = fmt::to_string(given);
  if (digits.find_first_of(".e") == std::string::npos) digits += ".0";
  word(digits);
}

void JsonWriter::text(std::string_view given) {
  if (chosen_ != nullptr) return;
  begin_value(0);
  quote(given, 0);
}

void JsonWriter::put_name_or_null(std::string_view name, std::string_view given) {
  if (field(name)) given.empty() ? word("null") : text(given);
}

}  // namespace tarry
