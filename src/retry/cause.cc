#include "tarrymq/retry/cause.h"

#include <fmt/core.h>

#include <algorithm>
#include <cstdint>
#include <utility>

#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

using Text = std::string_view;
constexpr size_t kCauseBytesMax = 160;

bool is_digit(char c) { return c >= '0' && c <= '9'; }
bool is_upper(char c) { return c >= 'A' && c <= 'Z'; }
bool is_lower(char c) { return c >= 'a' && c <= 'z'; }
bool is_alnum(char c) { return is_digit(c) || is_upper(c) || is_lower(c); }

bool is_one_of(Text word, std::initializer_list<Text> words) {
  return std::ranges::find(words, word) != words.end();
}

bool varies(Text part) {
  if (std::ranges::any_of(part, is_digit)) {
    return part.size() > 7 ||
           !is_one_of(in_lower_case(part),
                      {"s3", "ec2", "utf8", "utf-8", "base64", "ipv4", "ipv6", "oauth2", "x509"});
  }
  constexpr size_t kIdBytesMin = 8;
  if (part.size() < kIdBytesMin) return false;
  // An id may happen to have no digit, like deadbeef or ch_AbCdEfGh.
  if (part.find_first_not_of("abcdefABCDEF-") == Text::npos) return true;
  const Text suffix = part.substr(part.rfind('_') + 1);
  return suffix.size() < part.size() && suffix.size() >= kIdBytesMin &&
         std::ranges::count_if(suffix, is_upper) > 2 && std::ranges::any_of(suffix, is_lower);
}

/// Reports whether three digits are an error's status in HTTP or SMTP.
bool is_known_status(Text number) {
  constexpr std::pair<Text, Text> kRanges[] = {
      {"400", "432"}, {"450", "455"}, {"500", "511"}, {"520", "535"}, {"550", "557"}};
  return std::ranges::any_of(
      kRanges, [&](const auto& range) { return number >= range.first && number <= range.second; });
}

/// Reports whether a text begins with what a number before it would count, as in "450 rows".
bool names_amount(Text text) {
  const Text word = text.substr(0, std::ranges::find_if_not(text, is_lower) - text.begin());
  return (word.ends_with('s') && !word.ends_with("ss") && !word.ends_with("us")) ||
         is_one_of(word, {"of", "out", "is", "more", "sec", "min", "k", "kb", "mb", "gb"});
}

/// Reports whether a number is a status or an error code. `before` is the word before it, `gap`
/// the text between the two, and `after` the rest of the line.
bool is_code(Text number, Text before, Text gap, Text after) {
  if (number.size() > 5 || !std::ranges::all_of(number, is_digit)) return false;
  const std::string word = gap.size() <= 3 ? in_lower_case(before) : std::string();
  if (is_one_of(word, {"http", "smtp", "status", "code", "statuscode", "status_code", "errno",
                       "sqlstate", "signal"}))
    return true;
  if (number.size() != 3 || (number[0] != '4' && number[0] != '5')) return false;
  if (before.empty() && gap.empty() && after.empty()) return true;
  if (is_one_of(word, {"error", "returned", "answered", "responded", "response", "got"}))
    return !after.starts_with(" ") || (after.size() > 1 && !is_lower(after[1])) ||
           after.starts_with(" from ");
  // A server's reply, as in "451 greylisted", or as Python's smtplib quotes it.
  const bool begins_reply = (before.empty() && gap.empty()) || gap == ": " || gap.ends_with('(');
  if (begins_reply && is_known_status(number) &&
      (after.starts_with(", b'") || (after.size() > 1 && after[0] == ' ' && is_alnum(after[1]) &&
                                     !names_amount(after.substr(1)))))
    return true;
  // As in "503 Service Unavailable", but not in "Order 503 Failed".
  return (before.empty() || gap != " ") && gap.find('#') == Text::npos && after.size() > 1 &&
         after[0] == ' ' && is_upper(after[1]);
}

bool is_type_name(Text word, Text after) {
  const Text last = word.substr(word.rfind('.') + 1);
  return names_exception(last) || (last.size() < word.size() && is_upper(last.front()) &&
                                   !varies(last) && after.starts_with(':'));
}

/// Neighbours that vary, such as the parts of an address or a date, become one.
void append_mask(std::string& cause) {
  const size_t size = cause.size();
  if (size >= 2 && cause[size - 2] == '*' && Text(".,:/").find(cause.back()) != Text::npos)
    return cause.pop_back();
  cause += '*';
}

void append_word(std::string& cause, Text word) {
  if (word.find('@') != Text::npos) return append_mask(cause);
  for (;;) {
    const Text part = word.substr(0, word.find('.'));
    varies(part) ? append_mask(cause) : void(cause += part);
    if (part.size() == word.size()) return;
    cause += '.';
    word.remove_prefix(part.size() + 1);
  }
}

/// Returns the length of the word that `text` begins with. A word may have dots and hyphens inside.
size_t word_size(Text text) {
  size_t size = 0;
  for (size_t i = 0; i < text.size(); ++i) {
    const char c = text[i];
    if (is_alnum(c) || c == '_') {
      size = i + 1;
    } else if (size == 0 || (c != '.' && c != '-' && c != '+' && c != '@')) {
      break;
    }
  }
  return size;
}

/// Returns the length of a terminal's colour code that JSON or a repr() has spelled out, or 0.
size_t colour_size(Text text) {
  for (const Text start : {"\\u001b[", "\\u001B[", "\\x1b[", "\\x1B[", "\\033[", "\\e["}) {
    if (!text.starts_with(start)) continue;
    const size_t end = text.find_first_not_of("0123456789;", start.size());
    return end != Text::npos && (text[end] == 'm' || text[end] == 'K') ? end + 1 : 0;
  }
  return 0;
}

/// Returns the length of a character that JSON has spelled out, whose digits are no value, or 1.
size_t character_size(Text text) {
  constexpr size_t kEscapeBytes = 6;
  const bool is_escape = text.starts_with("\\u") && text.size() >= kEscapeBytes &&
                         text.find_first_not_of("0123456789abcdefABCDEF", 2) >= kEscapeBytes;
  return is_escape ? kEscapeBytes : 1;
}

}  // namespace

std::string cause_of_line(std::string_view line) {
  std::string cause;
  Text before;
  size_t gap_begins = 0;
  for (size_t at = 0; at < line.size();) {
    const Text word = line.substr(at, word_size(line.substr(at)));
    if (word.empty()) {
      const size_t colour = colour_size(line.substr(at));
      const Text character = line.substr(at, colour > 0 ? 0 : character_size(line.substr(at)));
      cause += character;
      at += colour + character.size();
      continue;
    }
    const Text gap = line.substr(gap_begins, at - gap_begins);
    gap_begins = at += word.size();
    const bool is_version = before == "HTTP" && gap == "/" && word.size() <= 3;
    if (is_version || is_code(word, before, gap, line.substr(at)) ||
        is_type_name(word, line.substr(at))) {
      cause += word;
    } else {
      append_word(cause, word);
    }
    if (!is_version) before = word;
  }
  return shortened_line(cause, kCauseBytesMax);
}

std::string cause_id(std::string_view cause) {
  uint64_t hash = stable_hash(cause);
  hash ^= hash >> 32;
  std::string id = fmt::format("{:012x}", hash & 0xffff'ffff'ffff);
  std::ranges::reverse(id);  // Scripts have saved the ids, whose lowest digit comes first.
  return id;
}

}  // namespace tarry
