#include "links/webhook_answer.h"

#include <algorithm>
#include <cctype>
#include <charconv>
#include <ctime>

#include "tarrymq/runtime/error_text.h"
#include "tarrymq/runtime/printable.h"

namespace tarry::links {
namespace {

/// Appends the start of a text, with one space for each run of white space.
void append_start(std::string& out, std::string_view text, size_t bytes_max,
                  const std::vector<std::string>& hidden) {
  const auto lower = [](char c) { return std::tolower(static_cast<unsigned char>(c)); };
  const size_t end = out.size() + bytes_max;
  while (!text.empty() && out.size() < end) {
    size_t size = 0;
    for (const std::string& secret : hidden) {
      if (std::ranges::equal(text.substr(0, secret.size()), secret, {}, lower, lower))
        size = std::max(size, secret.size());
    }
    if (size > 0) {
      out += "(hidden)";
    } else if (size = std::min(text.find_first_not_of(" \t\r\n"), text.size()); size > 0) {
      if (size < text.size() && !out.ends_with(' ')) out += ' ';
    } else {
      size = std::max<size_t>(first_character(text).size_bytes, 1);
      out += printable(text.substr(0, size));
    }
    text.remove_prefix(size);
  }
  if (!text.empty()) out += "...";
}

}  // namespace

std::string answer_text(const HttpClient::Answer& answer, const LinkDefinition& definition) {
  constexpr size_t kLineBytesMax = 100, kBodyBytesMax = 300;
  // A header may have the value "HTTP/1.1" or "404", and the status is no secret.
  const size_t status_end = std::min(sizeof "HTTP/1.1 200" - 1, answer.first_line.size());
  std::string text = printable(answer.first_line.substr(0, status_end));
  append_start(text, answer.first_line.substr(status_end), kLineBytesMax, definition.hidden_texts);
  const size_t begin = answer.body.find_first_not_of(" \t\r\n");
  if (begin == std::string::npos) return text;
  // The start of a long body will do, unless it is a stack trace or JSON with the reason further
  // on.
  const std::string line = answer.body.size() > kLineBytesMax ? error_line(answer.body) : "";
  const bool start_tells = line.empty() || answer.body.compare(begin, line.size(), line) == 0;
  append_start(text += ": ", start_tells ? answer.body : line, kBodyBytesMax,
               definition.hidden_texts);
  return text;
}

std::optional<int64_t> retry_after_ms(const std::string& value, int64_t now_s) {
  constexpr int64_t kLongestS = 86'400, kUnixTimeFrom = 1'000'000'000;
  const auto within_limits = [](int64_t s) { return std::clamp(s, {}, int64_t{kLongestS}) * 1000; };
  if (!value.empty() && value.find_first_not_of("0123456789.") == std::string::npos) {
    int64_t seconds = INT32_MAX * int64_t{1000};  // It stays if the number is too large.
    const char* const last = value.data() + value.size();
    const auto [end, error] = std::from_chars(value.data(), last, seconds);
    if (error == std::errc::invalid_argument) return std::nullopt;
    if (seconds >= kUnixTimeFrom) return within_limits(seconds - now_s);
    const bool has_fraction = std::any_of(end, last, [](char c) { return c > '0'; });
    return within_limits(seconds + (has_fraction ? 1 : 0));
  }
  for (const char* format : {"%a, %d %b %Y %T GMT", "%a, %d-%b-%y %T GMT", "%a %b %d %T %Y"}) {
    std::tm date{};
    if (::strptime(value.c_str(), format, &date)) return within_limits(::timegm(&date) - now_s);
  }
  return std::nullopt;
}

}  // namespace tarry::links
