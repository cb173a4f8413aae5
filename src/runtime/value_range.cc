#include "tarrymq/runtime/value_range.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <optional>

#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace value_range {

using Type = ValueRange::Type;

constexpr size_t kDelaysMax = 100;
constexpr DurationRule kDelayRule{.bare_unit_ms = 1};

/// Also takes a number such as 5.0 or 1e3. One that is too large for 63 bits gives the largest.
std::optional<int64_t> integer_in(std::string_view text) {
  text = without_white_space(text);
  if (text.starts_with('+')) text.remove_prefix(1);
  const char* end = text.data() + text.size();
  int64_t whole = text.starts_with('-') ? INT64_MIN : INT64_MAX;
  if (!text.empty() && std::from_chars(text.data(), end, whole).ptr == end) return whole;
  constexpr double kExactBelow = 0x1p53;
  double number = kExactBelow;
  if (std::from_chars(text.data(), end, number).ptr != end) return std::nullopt;
  if (std::trunc(number) != number || std::abs(number) >= kExactBelow) return std::nullopt;
  return static_cast<int64_t>(number);
}

std::optional<int64_t> number_in(std::string_view text, Type type) {
  if (type == Type::percent && without_white_space(text).ends_with('%'))
    text = text.substr(0, text.rfind('%'));
  if (const auto number = integer_in(text); number || type != Type::duration) return number;
  const auto ms = parse_duration_ms(text, kAgeRule);
  return ms ? std::optional(static_cast<int64_t>(*ms)) : std::nullopt;
}

std::vector<std::string_view> parts_between(char separator, std::string_view text, size_t most) {
  if (static_cast<size_t>(std::ranges::count(text, separator)) >= most) return {};
  std::vector<std::string_view> parts = split(text, {&separator, 1});
  for (std::string_view& part : parts) part = without_white_space(part);
  return parts;
}

bool matches_word(std::string_view text, std::string_view word) {
  const bool is_path = word.ends_with(":PATH");
  if (!is_path && !word.ends_with(":NAME")) return text == word;
  word = word.substr(0, word.find(':') + 1);
  const size_t bytes =
      text.starts_with(word) ? without_white_space(text.substr(word.size())).size() : 0;
  return bytes >= 1 && bytes <= UINT8_MAX &&
         !(is_path && parse_json_path(text.substr(word.size())).empty());
}

bool is_word_of(std::string_view text, const ValueRange& range) {
  return std::ranges::any_of(range.words, [text](auto word) { return matches_word(text, word); });
}

bool is_allowed_text(std::string_view text, const ValueRange& range) {
  if (range.type == Type::word) return is_word_of(text, range);
  if (range.type == Type::word_list) return is_word_of(range.words_in(text)[0], range);
  return range.type == Type::queue_name && !text.empty() && text.size() <= UINT8_MAX &&
         !text.starts_with("amq.") && text.find_first_of("\r\n") == text.npos;
}

bool is_plain_number(std::string_view text) {
  return !text.empty() && text.find_first_not_of("-.0123456789") == text.npos;
}

/// A long text is left out, so that what is allowed still fits in the reply text of AMQP.
std::string shown(std::string_view text) {
  constexpr size_t kShownBytesMax = 40;
  if (text.size() > kShownBytesMax) return "a text of " + std::to_string(text.size()) + " bytes";
  return is_plain_number(text) ? std::string(text) : "'" + std::string(text) + "'";
}

}  // namespace value_range

Result<SettingValue, std::string> ValueRange::read(std::string_view text) const {
  using namespace value_range;
  if (is_number()) {
    const auto number = number_in(text, type);
    if (number && *number >= min && *number <= max) return SettingValue(*number);
  } else if (type == Type::boolean) {
    const std::string word = in_lower_case(text);
    if (word == "true" || word == "false") return SettingValue(word == "true");
  } else if (type == Type::delays) {
    const auto list = parse_delays(text);
    if (!list) return {kAsError, list.error()};
    return SettingValue(delays_text(*list));
  } else if (type == Type::rate) {
    if (const auto rate = parse_rate(text)) return SettingValue(rate_text(*rate));
  } else if (is_allowed_text(text, *this)) {
    return SettingValue(std::string(text));
  }
  return {kAsError, "got " + shown(text) + ", " + expected() +
                        (advice && is_plain_number(text) ? "; " + std::string(advice) : "")};
}

std::string ValueRange::expected() const {
  const std::string integer =
      "expected an integer " + (max == INT64_MAX
                                    ? ">= " + std::to_string(min)
                                    : "from " + std::to_string(min) + " to " + std::to_string(max));
  switch (type) {
    case Type::integer:
      return integer + ", such as " + std::to_string(std::min(min + 1, max));
    case Type::duration:
      return integer + " (milliseconds), or " + duration_form({0, 0, kAgeMsMax});
    case Type::percent:
      return integer + " (percent), such as 20 or 20%";
    case Type::boolean:
      return "expected true or false";
    case Type::delays:
      return "expected 1 to 100 durations with commas between them, such as \"1s,10s,1m\"";
    case Type::rate:
      return "expected " + std::string(kRateForm);
    case Type::queue_name:
      return "expected a name of 1 to 255 bytes that has no line ends and does not begin with "
             "'amq.'";
    case Type::word:
    case Type::word_list:
      break;
  }
  std::string text = "expected " + std::string(words[0]);
  for (size_t i = 1; i < words.size(); ++i)
    text.append(i + 1 == words.size() ? " or " : ", ").append(words[i]);
  if (type == Type::word_list) text += ", or up to " + std::to_string(max) + " with commas";
  return text;
}

std::vector<std::string_view> ValueRange::words_in(std::string_view text) const {
  auto parts = value_range::parts_between(',', text, static_cast<size_t>(max));
  const auto is_word = [this](auto part) { return value_range::is_word_of(part, *this); };
  if (parts.size() < 2 || !std::ranges::all_of(parts, is_word)) return {text};
  return parts;
}

std::vector<std::string> parse_json_path(std::string_view text) {
  constexpr size_t kStepsMax = 16;
  std::string dotted(without_white_space(text));
  // What else JSONPath has would be taken for a name, and would silently give no keys.
  if (dotted == "$" || dotted.find_first_of(",*?'\"") != dotted.npos) return {};
  std::ranges::replace(dotted, '[', '.');
  std::erase(dotted, ']');
  if (dotted.starts_with("$.") || dotted.starts_with('.')) dotted.erase(0, dotted.find('.') + 1);
  const auto steps = value_range::parts_between('.', dotted, kStepsMax);
  if (std::ranges::count(steps, std::string_view()) > 0) return {};
  return {steps.begin(), steps.end()};
}

Result<std::vector<uint64_t>, std::string> parse_delays(std::string_view text) {
  using namespace value_range;
  constexpr ValueRange kList{Type::delays};
  if (text.empty()) return "got an empty text, " + kList.expected();
  if (static_cast<size_t>(std::ranges::count(text, ',')) >= kDelaysMax)
    return "got too many entries, " + kList.expected();
  std::vector<uint64_t> list;
  for (const std::string_view entry : split(text, ",")) {
    const auto number = integer_in(entry);
    const auto ms = parse_duration_ms(number ? std::to_string(*number) : entry, kDelayRule);
    if (!ms) {
      return "entry " + std::to_string(list.size() + 1) + " is " + shown(entry) + ", expected " +
             duration_form(kDelayRule);
    }
    list.push_back(*ms);
  }
  return list;
}

std::string delays_text(const std::vector<uint64_t>& delays_ms) {
  std::string out;
  for (const uint64_t one : delays_ms) add_listed(out, stored_duration_text(one), ",");
  return out;
}

}  // namespace tarry
