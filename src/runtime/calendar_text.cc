#include "tarrymq/runtime/calendar_text.h"

#include <algorithm>
#include <array>
#include <string>
#include <utility>

#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/zone_database.h"

namespace tarry {
namespace {

constexpr std::array<std::string_view, 12> kMonthNames{
    "january", "february", "march",     "april",   "may",      "june",
    "july",    "august",   "september", "october", "november", "december"};
constexpr std::array<std::string_view, 7> kWeekdayNames{
    "monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"};
/// In hours east of Greenwich. CST, CDT, IST and BST are missing, because each names several zones.
constexpr std::pair<std::string_view, int> kZoneAbbreviations[] = {
    {"z", 0},    {"utc", 0},   {"ut", 0},    {"gmt", 0},   {"wet", 0},   {"west", 1},
    {"cet", 1},  {"cest", 2},  {"eet", 2},   {"eest", 3},  {"msk", 3},   {"jst", 9},
    {"kst", 9},  {"aest", 10}, {"aedt", 11}, {"nzst", 12}, {"nzdt", 13}, {"edt", -4},
    {"est", -5}, {"mdt", -6},  {"mst", -7},  {"pdt", -7},  {"pst", -8}};

/// Returns the number of the name that begins with `word`, counted from 1, or 0.
template <size_t Count>
int number_of_name(const std::array<std::string_view, Count>& names, std::string_view word) {
  for (size_t i = 0; i < Count && word.size() >= 3; ++i)
    if (names[i].starts_with(word)) return static_cast<int>(i) + 1;
  return 0;
}

/// Languages print the same parts in many orders, so this knows each part by its shape. It borrows
/// a text in lower case. A function that returns false has found something wrong.
class CalendarReader {
 public:
  explicit CalendarReader(std::string_view text) : rest_(text) {}

  std::optional<int64_t> read_ms(ZonelessTime zoneless) {
    // Go ends with a reading of its monotonic clock.
    while (!rest_.empty() && !rest_.starts_with("m="))
      if (!read_part()) return std::nullopt;
    const absl::CivilSecond minute(year_, month_, day_, hour_, minute_);
    if (year_ < 0 || minute.month() != month_ || minute.day() != day_ || minute.hour() != hour_ ||
        minute.minute() != minute_ || second_ > 60)
      return std::nullopt;
    const bool has_zone = offset_s_ || !zone_name_.empty() || !abbreviation_.empty();
    if (!has_zone && zoneless == ZonelessTime::refused) return std::nullopt;
    const auto seconds = unix_seconds(minute + second_);
    return seconds ? std::optional(*seconds * 1000 + ms_) : std::nullopt;
  }

 private:
  size_t count_in(char first, char last) const {
    return static_cast<size_t>(
        std::ranges::find_if(rest_, [=](char c) { return c < first || c > last; }) - rest_.begin());
  }
  size_t digits() const { return count_in('0', '9'); }
  std::string_view take(size_t count) {
    const std::string_view taken = rest_.substr(0, count);
    rest_.remove_prefix(taken.size());
    return taken;
  }
  bool skip(std::string_view any) {
    return !rest_.empty() && any.find(rest_[0]) != any.npos && !take(1).empty();
  }
  /// Reads up to `most` digits. Without any, it returns -1, which no part may be.
  int number(size_t most) {
    int value = digits() == 0 ? -1 : 0;
    for (const char digit : take(std::min(most, digits()))) value = value * 10 + (digit - '0');
    return value;
  }
  static bool set_once(int& part, int value) { return std::exchange(part, value) < 0; }

  bool read_part() {
    if (digits() > 0) return read_digits();
    if (count_in('a', 'z') > 0) return read_word();
    if (has_time_ && (rest_[0] == '+' || rest_[0] == '-')) return read_offset();
    if (skip("(")) return take(rest_.rfind(')') + 1).ends_with(')');  // a comment
    if (!skip("[")) return skip(" \t\r\n,-\"");
    const std::string_view name = take(rest_.find(']'));
    if (zone_name_.empty() && name.find('=') == name.npos) zone_name_ = name;
    return skip("]");
  }

  bool read_digits() {
    const size_t count = digits();
    const std::string_view behind = rest_.substr(count);
    if (count <= 2 && behind.starts_with(':')) return read_time();
    if (year_ < 0 && month_ < 0 && day_ < 0 &&
        (count == 8 || (count == 4 && (behind.starts_with('-') || behind.starts_with('/'))))) {
      year_ = number(4);
      skip("-/");
      month_ = number(2);
      skip("-/");
      day_ = number(2);
      return digits() == 0 && (!skip("t") || read_time());
    }
    if (count == 4) return set_once(year_, number(4));
    if (count <= 2 && day_ < 0) return set_once(day_, number(2));
    return count == 2 && set_once(year_, 2000 + number(2));
  }

  bool read_time() {
    hour_ = number(2);
    skip(":");
    minute_ = number(2);
    if (skip(":") || digits() > 0) second_ = number(2);
    if (digits() > 0 || second_ < 0) return false;
    if (skip(".,")) {
      const std::string_view fraction = take(digits());
      for (size_t i = 0; i < 3; ++i) ms_ = ms_ * 10 + (i < fraction.size() ? fraction[i] - '0' : 0);
      if (fraction.find_first_not_of('0', 3) != fraction.npos) ++ms_;
    }
    return !std::exchange(has_time_, true);
  }

  bool read_offset() {
    const int sign = take(1) == "-" ? -1 : 1, hours = number(2);
    const int minutes = skip(":") || digits() > 0 ? number(2) : 0;
    // Go repeats the offset of a zone that has no abbreviation.
    if (!offset_s_) offset_s_ = sign * (hours * 3600 + minutes * 60);
    return hours >= 0 && hours <= 24 && minutes >= 0 && minutes < 60 && digits() == 0;
  }

  bool read_word() {
    const size_t letters = count_in('a', 'z');
    const bool is_path = rest_.substr(letters).starts_with('/');
    const std::string_view word = take(is_path ? rest_.find_first_of(" \"") : letters);
    if (const int month = number_of_name(kMonthNames, word)) return set_once(month_, month);
    if (number_of_name(kWeekdayNames, word) != 0) return true;
    if (word == "am" || word == "pm") {
      const bool fits = hour_ >= 1 && hour_ <= 12;
      hour_ = hour_ % 12 + (word == "pm" ? 12 : 0);
      return fits;
    }
    return std::exchange(is_path ? zone_name_ : abbreviation_, word).empty();
  }

  /// An offset says most, and an abbreviation least.
  std::optional<int64_t> unix_seconds(absl::CivilSecond local) const {
    const int64_t as_utc = local - absl::CivilSecond(1970);
    if (offset_s_) return as_utc - *offset_s_;
    if (!zone_name_.empty()) {
      const auto zone = ZoneDatabase::of_process().find(zone_name_);
      if (!zone) return std::nullopt;
      // Where the clocks change, a time has two readings. The later one is never early.
      const absl::TimeZone::TimeInfo readings = (*zone)->rules.At(local);
      return absl::ToUnixSeconds(std::max(readings.pre, readings.post));
    }
    if (abbreviation_.empty()) return as_utc;
    for (const auto& [name, hours] : kZoneAbbreviations)
      if (name == abbreviation_) return as_utc - int64_t{hours} * 3600;
    return std::nullopt;
  }

  std::string_view rest_, zone_name_, abbreviation_;
  int year_ = -1, month_ = -1, day_ = -1, hour_ = 0, minute_ = 0, second_ = 0, ms_ = 0;
  bool has_time_ = false;
  std::optional<int> offset_s_;
};

}  // namespace

std::optional<int64_t> parse_calendar_text_ms(std::string_view text, ZonelessTime zoneless) {
  constexpr size_t kBytesMax = 200;
  if (text.size() > kBytesMax) return std::nullopt;
  const std::string lower = in_lower_case(text);
  return CalendarReader(lower).read_ms(zoneless);
}

}  // namespace tarry
