#include "tarrymq/retry/cause.h"

#include <algorithm>
#include <cstdint>
#include <vector>

#include "tarrymq/runtime/lower_case.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

using Text = std::string_view;
constexpr size_t kCauseBytesMax = 160;

bool is_digit(char c) { return c >= '0' && c <= '9'; }
bool is_upper(char c) { return c >= 'A' && c <= 'Z'; }
bool is_lower(char c) { return c >= 'a' && c <= 'z'; }
bool is_alnum(char c) { return is_digit(c) || is_upper(c) || is_lower(c); }
bool is_blank(char c) { return c == ' ' || c == '\t' || c == '\r' || c == '\n'; }

Text trimmed(Text text) {
  while (!text.empty() && is_blank(text.front())) text.remove_prefix(1);
  while (!text.empty() && is_blank(text.back())) text.remove_suffix(1);
  return text;
}

// -- The line

/// Returns the name of the exception that a line begins with, without its package.
Text exception_name(Text line) {
  const Text name = line.substr(0, line.find_first_of(": (["));
  return name.substr(name.find_last_of(".\\") + 1);
}

bool names_exception(Text name) { return name.ends_with("Error") || name.ends_with("Exception"); }

/// Removes what a runtime prints before an exception that nobody has caught.
Text without_preamble(Text line) {
  if (line.starts_with("Exception in thread \"") && line.find("\" ") != Text::npos)
    return line.substr(line.find("\" ") + 2);
  for (const Text end : {"Uncaught ", "Unhandled exception. ", "Unhandled Exception: "}) {
    const size_t at = line.find(end);
    if (at == 0 || (at != Text::npos && line.substr(0, at).find("Fatal error") != Text::npos))
      return line.substr(at + end.size());
  }
  return line;
}

/// Python prints the exception after the last frame. A text that was cut before it is named by
/// that frame.
Text python_line(const std::vector<Text>& lines) {
  const auto frame = std::find_if(lines.rbegin(), lines.rend(),
                                  [](Text line) { return line.starts_with("  File \""); });
  if (frame == lines.rend()) return {};
  const auto line =
      std::find_if(frame.base(), lines.end(), [](Text one) { return !is_blank(one.front()); });
  return trimmed(line == lines.end() ? *frame : *line);
}

/// Python frames an exception group with bars, and heads its first member with "+-+--". Returns the
/// lines of that member without the bars, or those of the group if the text was cut before it.
/// There are none if a plain traceback follows the group, because that is the later exception.
std::vector<Text> python_group_member(const std::vector<Text>& lines) {
  std::vector<Text> member;
  size_t depth = 0;  // of the bars that `member` is from; 0 outside of a group
  bool is_complete = false;
  for (const Text line : lines) {
    const Text text = trimmed(line);
    const auto indent = static_cast<size_t>(text.data() - line.data());
    if (text.starts_with("+ Exception Group Traceback")) {
      member.clear();
      depth = std::max<size_t>(indent, 2);  // A client may have trimmed the first line.
      is_complete = false;
    } else if (text.starts_with("+-+--") && !is_complete && (depth == 0 || indent >= depth)) {
      member.clear();
      depth = indent + 2;
    } else if (text.starts_with("+--")) {
      is_complete = true;
    } else if (text.starts_with("| ") && indent == depth && !is_complete) {
      member.push_back(text.substr(2));
    } else if (line.starts_with("  File \"")) {
      member.clear();
    }
  }
  return member;
}

/// The other languages print the exception before the first frame.
Text outermost_line(const std::vector<Text>& lines) {
  const auto frame = std::ranges::find_if(lines, [](Text line) {
    return (is_blank(line.front()) && trimmed(line).starts_with("at ")) ||
           line.starts_with("Stack trace:");
  });
  const auto named = std::find_if(lines.begin(), frame, [](Text line) {
    return names_exception(exception_name(without_preamble(line)));
  });
  Text line = without_preamble(trimmed(frame == lines.end() || named == frame ? lines[0] : *named));
  if (frame != lines.end() && frame->starts_with("Stack trace:"))
    line = line.substr(0, line.rfind(" in "));  // PHP adds the file.
  return line;
}

// -- The parts that vary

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

/// Reports whether a number is a status or an error code. `before` is the word before it, `gap`
/// the text between the two, and `after` the rest of the line.
bool is_code(Text number, Text before, Text gap, Text after) {
  if (number.size() > 5 || !std::ranges::all_of(number, is_digit)) return false;
  const std::string word = gap.size() <= 3 ? in_lower_case(before) : std::string();
  if (is_one_of(word, {"http", "smtp", "status", "code", "statuscode", "status_code", "errno",
                       "sqlstate", "signal"}))
    return true;
  if (number.size() != 3 || (number[0] != '4' && number[0] != '5')) return false;
  if (is_one_of(word, {"error", "returned", "answered", "responded", "response", "got"}))
    return !after.starts_with(" ") || (after.size() > 1 && !is_lower(after[1])) ||
           after.starts_with(" from ");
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

}  // namespace

std::string error_line(std::string_view error) {
  std::vector<Text> lines;
  for (Text rest = error; !rest.empty();) {
    const Text line = rest.substr(0, rest.find('\n'));
    if (!trimmed(line).empty()) lines.push_back(line);
    rest.remove_prefix(std::min(rest.size(), line.size() + 1));
  }
  if (lines.empty()) return {};
  if (std::vector<Text> member = python_group_member(lines); !member.empty())
    lines = std::move(member);
  if (const Text line = python_line(lines); !line.empty()) return std::string(line);
  const Text outer = outermost_line(lines);
  Text inner;
  for (const Text line : lines) {
    for (const Text mark : {"Caused by: ", "[cause]: "}) {
      if (trimmed(line).starts_with(mark)) inner = trimmed(line).substr(mark.size());
    }
    if (const size_t at = line.rfind(" ---> "); at != Text::npos)
      inner = trimmed(line.substr(at + 5));
  }
  if (inner.empty()) return std::string(outer);
  return std::string(inner) + " (in " + std::string(exception_name(outer)) + ")";
}

std::string cause_of_line(std::string_view line) {
  std::string cause;
  Text before;
  size_t gap_begins = 0;
  for (size_t at = 0; at < line.size() && cause.size() <= kCauseBytesMax + 1;) {
    const Text word = line.substr(at, word_size(line.substr(at)));
    if (word.empty()) {
      cause += line[at++];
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
  cause.resize(utf8_prefix(cause, kCauseBytesMax).size());
  return cause;
}

std::string cause_id(std::string_view cause) {
  uint64_t hash = 14695981039346656037U;  // FNV-1a
  for (const char c : cause) hash = (hash ^ static_cast<unsigned char>(c)) * 1099511628211U;
  hash ^= hash >> 32;
  std::string id;
  for (int digit = 0; digit < 12; ++digit, hash >>= 4) id += "0123456789abcdef"[hash & 15];
  return id;
}

}  // namespace tarry
