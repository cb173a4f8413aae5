#include "tarrymq/runtime/error_text.h"

#include <algorithm>
#include <array>
#include <vector>

#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

using Text = std::string_view;
using Lines = std::vector<Text>;  // None is blank.
constexpr size_t kErrorLineBytesMax = 1024;
/// It follows the error line at the top of a text that has lost its middle. Such texts are stored.
constexpr Text kShortenedNote = "[from this text, which was shortened]";

bool is_blank(char c) { return c == ' ' || c == '\t' || c == '\r' || c == '\n'; }

Text trimmed(Text text) {
  while (!text.empty() && is_blank(text.front())) text.remove_prefix(1);
  while (!text.empty() && is_blank(text.back())) text.remove_suffix(1);
  return text;
}

bool contains(Text text, Text part) { return text.find(part) != Text::npos; }
size_t indent_of(Text line) { return line.find_first_not_of(" \t"); }

/// Returns what follows the first `mark`, or "".
Text behind(Text text, Text mark) {
  const size_t at = text.find(mark);
  return at == Text::npos ? Text() : text.substr(at + mark.size());
}

std::string without_colours(Text text) {
  std::string plain;
  for (size_t at = 0; (at = text.find('\x1b')) != Text::npos;) {
    plain += text.substr(0, at);
    text.remove_prefix(std::min(text.find_first_not_of("[0123456789;", at + 1), text.size()));
    if (text.starts_with('m') || text.starts_with('K')) text.remove_prefix(1);
  }
  plain += text;
  return plain;
}

// -- The forms of the languages

/// A part of one of the lines, and what wraps that error. It is empty for a text of another form.
struct ErrorLead {
  Text line{}, wrapper{};
};

/// Returns the name of the exception that a line begins with, without its package.
Text exception_name(Text line) {
  if (line.starts_with('[')) line.remove_prefix(1);  // Node.js does that if it has no frames.
  const Text name = line.substr(0, line.find_first_of(": (["));
  return name.substr(name.find_last_of(".\\") + 1);
}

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
Text python_line(const Lines& lines) {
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
Lines python_group_member(const Lines& lines) {
  Lines member;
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

/// A panic of Go or Rust, or the list of causes that Rust's anyhow prints.
ErrorLead go_or_rust_lead(const Lines& lines) {
  for (size_t i = 0; i < lines.size(); ++i) {
    const Text line = trimmed(lines[i]);
    const bool is_last = i + 1 == lines.size();
    if (lines[i].starts_with("panic: ")) return {line};
    if (line.starts_with("thread '") && contains(line, " panicked at ")) {
      if (is_last || !line.ends_with(':')) return {line};  // before Rust 1.73
      const Text place = behind(line, " panicked at ");
      return {trimmed(lines[i + 1]), place.substr(0, place.find(':', 2))};
    }
    if (line != "Caused by:" || i == 0 || is_last) continue;
    Text root = trimmed(lines[i + 1]);
    for (size_t number = 0; ++i < lines.size() && is_blank(lines[i].front());) {
      if (!trimmed(lines[i]).starts_with(std::to_string(number) + ": ")) continue;
      root = behind(trimmed(lines[i]), ": ");
      ++number;
    }
    return {root, trimmed(lines[0].starts_with("Error: ") ? behind(lines[0], ": ") : lines[0])};
  }
  return {};
}

/// Elixir indents the reason of an exit below the call that has met it.
ErrorLead elixir_lead(const Lines& lines) {
  Text outer, inner;
  size_t indent_min = 0;
  for (const Text line : lines) {
    if (!trimmed(line).starts_with("** (") || indent_of(line) < indent_min) continue;
    if (outer.empty()) outer = line;
    inner = line;
    indent_min = indent_of(line) + 1;
  }
  const Text call = outer == inner ? Text() : behind(outer, "exited in: ");
  return {trimmed(inner), trimmed(call.substr(0, call.find('(')))};
}

/// Ruby prints "place:in 'method': message (Class)" for an exception, and then for each cause.
ErrorLead ruby_lead(const Lines& lines) {
  constexpr size_t kPlaceBytesMax = 80;  // A gem's path would leave no room for the message.
  const auto message = [](Text line) {
    return trimmed(line).ends_with(')') ? trimmed(behind(behind(line, ":in "), "': ")) : Text();
  };
  Text outer, inner;
  for (const Text line : lines) {
    if (!is_blank(line.front()) && !message(line).empty())
      (outer.empty() ? outer : inner) = trimmed(line);
  }
  // A thread's exception is printed again where the thread is joined.
  if (inner.empty() || inner == outer)
    return {outer.find("': ") > kPlaceBytesMax ? message(outer) : outer};
  outer.remove_suffix(1);
  return {message(inner), outer.substr(outer.rfind('(') + 1)};
}

/// Java, JavaScript, PHP and .NET print the exception before the first frame.
Text outermost_line(const Lines& lines) {
  const auto frame = std::ranges::find_if(lines, [](Text line) {
    return (is_blank(line.front()) && trimmed(line).starts_with("at ")) ||
           line.starts_with("Stack trace:");
  });
  const auto named = std::find_if(lines.begin(), frame, [](Text line) {
    return names_exception(exception_name(without_preamble(line)));
  });
  // Node.js first prints the place, the source line and a caret.
  const bool has_caret =
      lines.size() > 3 && trimmed(lines[2]) == "^" && lines.back().starts_with("Node.js v");
  const Text first = lines[has_caret ? 3 : 0];
  Text line = without_preamble(trimmed(frame == lines.end() || named == frame ? first : *named));
  if (frame != lines.end() && frame->starts_with("Stack trace:")) {
    // PHP adds the file and its line to the last line of the message.
    if (line.substr(0, line.find_last_not_of("0123456789") + 1).ends_with(':') &&
        !line.ends_with(':'))
      line = line.substr(0, line.rfind(" in "));
  }
  return line;
}

/// Follows the causes and the first member of each aggregate, and skips what Java has suppressed.
ErrorLead innermost_lead(const Lines& lines) {
  Text inner, previous;
  size_t suppressed_indent = SIZE_MAX, member_indent = 0;
  for (const Text line : lines) {
    const Text text = trimmed(line);
    const size_t indent = indent_of(line);
    if (indent >= suppressed_indent || text.starts_with("Caused by: [CIRCULAR")) continue;
    if (member_indent > 0 && indent <= member_indent) break;
    if (contains(text, "---> (Inner Exception #")) break;
    suppressed_indent = indent > 0 && text.starts_with("Suppressed: ") ? indent : SIZE_MAX;
    if (previous == "[errors]: [") {
      inner = text;
      member_indent = indent;
    }
    if (text.starts_with("Caused by: ") || text.starts_with("[cause]: ") ||
        (text.starts_with("cause: ") && names_exception(exception_name(behind(text, ": ")))))
      inner = behind(text, ": ");
    if (contains(line, " ---> ")) inner = trimmed(line.substr(line.rfind(" ---> ") + 5));
    previous = text;
  }
  const Text outer = outermost_line(lines);
  return inner.empty() ? ErrorLead{outer} : ErrorLead{inner, exception_name(outer)};
}

// -- The message

/// Joins the fields of indented JSON that usually describe an error, or else all of its lines.
std::string json_summary(Lines::const_iterator line, Lines::const_iterator end) {
  constexpr std::array kKeyEndings{"error",  "message",     "msg",  "title", "detail",
                                   "reason", "description", "code", "status"};
  std::string chosen, all;
  for (; line != end && is_blank(line->front()); ++line) {
    Text text = trimmed(*line);
    add_listed(all, text, " ");
    if (text.ends_with('{') || text.ends_with('[')) continue;
    if (text.ends_with(',')) text.remove_suffix(1);
    const std::string key = in_lower_case(text.substr(0, text.find('"', 1)));
    if (std::ranges::any_of(kKeyEndings, [&](Text ending) { return key.ends_with(ending); }))
      add_listed(chosen, text);
  }
  return chosen.empty() ? all : chosen;
}

/// Adds to a part of one of the lines the message that begins only in the next line.
std::string with_message(Text part, const Lines& lines) {
  std::string line(part);
  const auto next = std::ranges::upper_bound(lines, part.data(), {}, &Text::data);
  if (next == lines.end()) return line;
  const Text more = trimmed(*next);
  if ((part.ends_with('{') || part.ends_with('[')) && (more[0] == '"' || more[0] == '{'))
    return line + json_summary(next, lines.end()) + (part.ends_with('{') ? '}' : ']');
  if (part.ends_with(':') && !contains(part, " ") && !more.starts_with("at "))
    line.append(" ").append(more);
  return line;
}

/// Python's urllib3, which requests uses, puts the path and two objects before the reason.
void drop_urllib3_wrapping(std::string& line) {
  const size_t at = line.find("Max retries exceeded with url: ");
  Text reason = at == Text::npos ? Text() : behind(Text(line).substr(at), " (Caused by ");
  for (const Text mark : {">: ", ">, ", "): ", "('", ", '"}) {
    if (!contains(reason, mark)) continue;
    reason = behind(reason, mark);
    break;
  }
  if (reason.starts_with('\'')) reason.remove_prefix(1);
  reason = reason.substr(0, reason.find_last_of("'\""));
  if (!reason.empty()) line.replace(at, std::string::npos, reason);
}

/// Reports whether the last part of a line is the reason for the others, as Go and Rust print them.
bool is_error_chain(Text line) {
  size_t links = 0, depth = 0;
  bool quoted = false;
  for (size_t i = 1; i < line.size(); ++i) {
    const char c = line[i - 1];
    if (c == '"') quoted = !quoted;
    if (quoted) continue;
    if (c == '(' || c == '[' || c == '{') ++depth;
    if ((c == ')' || c == ']' || c == '}') && depth > 0) --depth;
    if (depth > 0) continue;
    // One link is enough after a quoted URL or name.
    if (line[i] == ':' && line.substr(i).starts_with(": ") && (++links == 3 || c == '"'))
      return true;
  }
  return false;
}

/// Returns the end of a text, from behind a `mark` on.
Text ending_of(Text text, size_t bytes_max, Text mark) {
  return behind(text.substr(text.size() - std::min(text.size(), bytes_max)), mark);
}

}  // namespace

std::string error_line(std::string_view error) {
  std::string plain;
  if (contains(error, "\x1b")) error = plain = without_colours(error);
  Lines lines = split(error, "\n");
  std::erase_if(lines, [](Text line) { return trimmed(line).empty(); });
  if (lines.empty()) return {};
  if (lines.size() > 1 && lines[1] == kShortenedNote)
    return shortened_line(lines[0], kErrorLineBytesMax);
  if (Lines member = python_group_member(lines); !member.empty()) lines = std::move(member);
  ErrorLead lead{python_line(lines)};
  for (const auto form : {go_or_rust_lead, elixir_lead, ruby_lead, innermost_lead}) {
    if (lead.line.empty()) lead = form(lines);
  }
  std::string line = with_message(lead.line, lines);
  drop_urllib3_wrapping(line);
  if (trimmed(line).empty()) return {};
  if (!lead.wrapper.empty()) line.append(" (in ").append(lead.wrapper).append(")");
  if (line.size() > kErrorLineBytesMax) return shortened_line(line, kErrorLineBytesMax);
  return line;
}

std::string shortened_line(std::string_view line, size_t bytes_max) {
  constexpr Text kGap = " ... ";
  if (line.size() <= bytes_max) return std::string(line);
  // An exception says the most at its beginning, whatever follows.
  const bool is_chain =
      is_error_chain(line) && (line.starts_with("Error: ") || contains(line, "ConnectionPool(") ||
                               !names_exception(exception_name(line)));
  const Text end = is_chain ? ending_of(line, bytes_max * 2 / 3, ": ") : Text();
  if (end.empty() || end.size() + kGap.size() > bytes_max)
    return std::string(utf8_prefix(line, bytes_max));
  const Text start = utf8_prefix(line, bytes_max - end.size() - kGap.size());
  return std::string(start.substr(0, start.rfind(' '))).append(kGap).append(end);
}

std::string shortened_error(std::string_view error, size_t bytes_max) {
  constexpr Text kGap = "\n[...]\n";
  if (error.size() <= bytes_max) return std::string(error);
  std::string text = error_line(error);
  if (const Text start = utf8_prefix(error, bytes_max); error_line(start) == text)
    return std::string(start);
  const size_t used = text.size() + kShortenedNote.size() + 2 + kGap.size();
  if (text.empty() || used > bytes_max) return shortened_line(text, bytes_max);
  const Text end = ending_of(error, (bytes_max - used) / 2, "\n");
  text.append("\n").append(kShortenedNote).append("\n");
  text.append(utf8_prefix(error, bytes_max - used - end.size())).append(kGap).append(end);
  return text;
}

}  // namespace tarry
