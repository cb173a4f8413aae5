#include "tarrymq/broker/cron.h"

#include <algorithm>
#include <bit>
#include <vector>

#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"
#include "tarrymq/runtime/zone_database.h"

// A "second" counts from 1970 in UTC, and a "local" time counts the same way on the zone's clocks.
namespace tarry {
namespace {

enum CronPlace : uint8_t { kSecond, kMinute, kHour, kDay, kMonth, kWeekday };

struct CronField {
  const char* name;
  unsigned min, max;
  std::string_view words = {};
};
constexpr std::array<CronField, 6> kCronFields{
    {{"second", 0, 59},
     {"minute", 0, 59},
     {"hour", 0, 23},
     {"day of the month", 1, 31},
     {"month", 1, 12,
      "january february march april may june july august september october november december"},
     {"day of the week", 0, 7, "sunday monday tuesday wednesday thursday friday saturday"}}};
constexpr std::array<std::pair<std::string_view, std::string_view>, 7> kCronAliases{
    {{"@hourly", "0 * * * *"},
     {"@daily", "0 0 * * *"},
     {"@midnight", "0 0 * * *"},
     {"@weekly", "0 0 * * 0"},
     {"@monthly", "0 0 1 * *"},
     {"@yearly", "0 0 1 1 *"},
     {"@annually", "0 0 1 1 *"}}};
constexpr size_t kCronBytesMax = 1000;
/// L-n is the bit kLastDayBit + n. A weekday's bit moves up by 7 * n for #n, and L is kLastWeek.
constexpr unsigned kLastDayBit = 32, kLastWeek = 6;
constexpr absl::CivilSecond kEpoch(1970);
constexpr int64_t kLastSecond = absl::CivilSecond(10000) - kEpoch - 1;
/// The rarest line, 29 February on a certain weekday, pauses for up to 40 years.
constexpr int64_t kSearchSeconds = absl::CivilSecond(1970 + 41) - kEpoch;

std::optional<unsigned> cron_value(std::string_view text, const CronField& field) {
  if (const auto number = whole_number<unsigned>(text))
    return *number >= field.min && *number <= field.max ? number : std::nullopt;
  unsigned value = field.min;
  for (const std::string_view word : split(field.words, " ")) {
    if (text.size() >= 3 && word.starts_with(text)) return value;
    ++value;
  }
  return std::nullopt;
}

/// Reads L or L-3 as a day of the month.
Result<uint64_t, std::string> last_day_bit(std::string_view item) {
  const auto before =
      item.starts_with("l-") ? whole_number<unsigned>(item.substr(2)) : std::nullopt;
  if (item != "l" && before.value_or(31) > 30) return "must have L alone, or L-1 to L-30";
  return uint64_t{1} << (kLastDayBit + before.value_or(0));
}

/// Reads TUE#1 or FRIL as a day of the week.
Result<uint64_t, std::string> nth_weekday_bit(std::string_view item) {
  const size_t sign = std::min(item.find('#'), item.size() - 1);
  const auto weekday = cron_value(item.substr(0, sign), kCronFields[kWeekday]);
  const bool is_last = item[sign] == 'l';
  const unsigned week = whole_number<unsigned>(item.substr(sign + 1)).value_or(0);
  if (!weekday || (!is_last && (week < 1 || week > 5)))
    return "must have one day before L or before #1 to #5, as in FRIL or TUE#1";
  return uint64_t{1} << (7 * (is_last ? kLastWeek : week) + *weekday % 7);
}

/// Reads one item of a list. The error continues a sentence that names the field.
Result<uint64_t, std::string> cron_bits(std::string_view item, size_t place) {
  if (place == kDay && item.ends_with('w')) return "may not use Quartz's W";
  if (place == kDay && item.starts_with('l')) return last_day_bit(item);
  if (place == kWeekday && (item.ends_with('l') || item.find('#') != item.npos))
    return nth_weekday_bit(item);
  const CronField& field = kCronFields.at(place);
  const unsigned top = place == kWeekday ? 6 : field.max, values = top - field.min + 1;
  const auto parts = split(item, "/"), ends = split(parts[0], "-");
  const bool all = parts[0] == "*";
  const auto first = all ? field.min : cron_value(ends.front(), field);
  auto last = all ? top : cron_value(ends.back(), field);
  if (!first || !last || ends.size() > 2) {
    if (item == "?") return "may not be ?, which stands only for a whole day field";
    return "must have values from " + std::to_string(field.min) + " to " +
           std::to_string(field.max) + (field.words.empty() ? "" : " or English names");
  }
  const auto step = parts.size() == 1 ? 1 : whole_number<unsigned>(parts[1]).value_or(0);
  if (step == 0 || step > values || parts.size() > 2)
    return "must have a step from 1 to " + std::to_string(values);
  if (parts.size() == 2 && ends.size() == 1) last = std::max(*first, top);
  if (place == kWeekday && *last == 0 && *first != 0) last = 7;
  if (*first > *last) return "has a range that runs backwards: write two ranges with a comma";
  uint64_t bits = 0;
  for (unsigned value = *first; value <= *last; value += step)
    bits |= uint64_t{1} << (value > top ? 0 : value);
  return bits;
}

/// Returns five or six fields, which may point into `text`.
Result<std::vector<std::string_view>, std::string> cron_words(std::string& text) {
  // A copy from a web page or a file may bring no-break spaces or a byte order mark.
  for (const std::string_view blank : {"\xc2\xa0", "\xef\xbb\xbf"})
    for (size_t at = text.find(blank); at != std::string::npos; at = text.find(blank))
      text.replace(at, blank.size(), " ");
  std::string_view line = without_white_space(text);
  if (line.starts_with("cron_tz") || line.starts_with("tz="))
    return "cron may not set CRON_TZ or TZ: give the zone as time_zone";
  for (const auto& [alias, meaning] : kCronAliases)
    if (line == alias) line = meaning;
  if (line.starts_with('@'))
    return "cron with @ must be @hourly, @daily, @weekly, @monthly or @yearly, without a command";
  auto words = split(line, " \t\r\n");
  std::erase(words, "");
  if (words.size() == 5 || words.size() == 6) return words;
  return "cron must have 5 fields (minute, hour, day of the month, month, day of the week), or 6 "
         "with the second first, but has " +
         std::to_string(words.size()) +
         (words.size() > 6 ? ": leave out any year, command or comment" : "");
}

bool numbers_a_weekday(std::string_view list) {
  return std::ranges::any_of(split(list, ","), [](std::string_view item) {
    return item.find_first_of("1234567") < item.find_first_of("/#");
  });
}

int64_t local_at(const NamedZone& zone, int64_t second) {
  return zone.rules.At(absl::FromUnixSeconds(second)).cs - kEpoch;
}

}  // namespace

Result<Cron, std::string> Cron::parse(std::string_view line, std::string_view zone) {
  if (line.size() > kCronBytesMax)
    return "cron may have at most " + std::to_string(kCronBytesMax) + " bytes";
  std::string text = in_lower_case(line);
  auto read = cron_words(text);
  if (!read) return read.error();
  auto& words = *read;
  const bool six = words.size() == 6, quartz = six && words[kDay] == "?";
  if (!six) words.insert(words.begin(), "0");
  Cron cron;
  // From the right, because a year or a command at the end puts the other fields in wrong places.
  for (size_t place = words.size(); place-- > 0;) {
    if (words[place] == "?" && (place == kDay || place == kWeekday)) words[place] = "*";
    for (const std::string_view item : split(words[place], ",")) {
      const auto bits = cron_bits(item, place);
      if (!bits)
        return std::string("cron's ") + kCronFields.at(place).name + " '" +
               printable(words[place], 64) + "' " + bits.error() +
               (six ? " (6 fields begin with the second, and include no year or command)" : "");
      cron.fields_.at(place) |= *bits;
    }
  }
  if (quartz && numbers_a_weekday(words[kWeekday]))
    return "cron with ? must name the days of the week, as in MON-FRI, because 1 is Sunday in "
           "Quartz and Monday in crontab";
  cron.either_day_ = !words[kDay].starts_with('*') && !words[kWeekday].starts_with('*');
  cron.follows_real_time_ = words[kHour].starts_with('*');
  cron.repeats_hours_ = cron.follows_real_time_ || words[kMinute].starts_with('*');

  zone = without_white_space(zone);
  const auto found = ZoneDatabase::of_process().find(zone.empty() ? "UTC" : zone);
  if (!found) return found.error();
  cron.zone_ = *found;
  if (!cron.first_local(0, kSearchSeconds))
    return "cron never matches, because none of its months has such a day";
  if (!cron.first_from(absl::CivilSecond(2100) - kEpoch))
    return "cron never matches, because the change to summer time skips all its turns";
  return cron;
}

std::string Cron::local_text(uint64_t ms) const {
  std::string text = instant_text(local_at(*zone_, static_cast<int64_t>(ms / 1000)) * 1000);
  text.pop_back();
  std::ranges::replace(text, 'T', ' ');
  return text;
}

std::string_view Cron::zone_name() const { return zone_->name; }

std::optional<int64_t> Cron::first_local(int64_t from, int64_t until) const {
  const auto has = [&](CronPlace place, int value) { return (fields_[place] >> value & 1) != 0; };
  const auto next = [&](CronPlace place, int value, int end) {
    return std::min(value + std::countr_zero(fields_[place] >> value), end) - value;
  };
  while (from <= until) {
    const absl::CivilSecond at = kEpoch + from;
    const auto days_left =
        static_cast<int>(absl::CivilDay(absl::CivilMonth(at) + 1) - absl::CivilDay(at)) - 1;
    const int of_week = (static_cast<int>(absl::GetWeekday(at)) + 1) % 7;
    const bool day = has(kDay, at.day()) || has(kDay, int{kLastDayBit} + days_left);
    const bool weekday = has(kWeekday, of_week) ||
                         has(kWeekday, 7 * ((at.day() + 6) / 7) + of_week) ||
                         (days_left < 7 && has(kWeekday, 7 * int{kLastWeek} + of_week));
    if (!has(kMonth, at.month()))
      from = absl::CivilSecond(absl::CivilMonth(at) + 1) - kEpoch;
    else if (!(either_day_ ? day || weekday : day && weekday))
      from = absl::CivilSecond(absl::CivilDay(at) + 1) - kEpoch;
    else if (const int hours = next(kHour, at.hour(), 24); hours != 0)
      from += hours * 3600 - at.minute() * 60 - at.second();
    else if (const int minutes = next(kMinute, at.minute(), 60); minutes != 0)
      from += minutes * 60 - at.second();
    else if (const int seconds = next(kSecond, at.second(), 60); seconds != 0)
      from += seconds;
    else
      return from;
  }
  return std::nullopt;
}

/// A line that goes on in the next hour would otherwise have a gap after the clocks go back.
bool Cron::repeats_hour_before(int64_t change) const {
  const absl::CivilHour next = absl::CivilHour(kEpoch + local_at(*zone_, change - 1)) + 1;
  return repeats_hours_ || (fields_[kHour] >> next.hour() & 1) != 0;
}

std::optional<int64_t> Cron::first_from(int64_t second) const {
  using Info = absl::TimeZone::TimeInfo;
  const int64_t until = second + kSearchSeconds;
  while (true) {
    int64_t local = local_at(*zone_, second);
    const Info now = zone_->rules.At(kEpoch + local);
    const int64_t change = absl::ToUnixSeconds(now.trans);
    const bool again = now.kind == Info::REPEATED && repeats_hour_before(change);
    // Counting on from the second before includes the times that a change has just skipped.
    if (!follows_real_time_) local = std::min(local, local_at(*zone_, second - 1) + 1);
    if (now.kind == Info::REPEATED && !again && second >= change) {
      second = change + absl::ToUnixSeconds(now.post) - absl::ToUnixSeconds(now.pre);
      continue;
    }
    const auto match = first_local(local, until);
    if (!match) return std::nullopt;
    const Info then = zone_->rules.At(kEpoch + *match);
    if (again && second < change && second + (*match - local) >= change) {
      second = change;  // The clocks go back before the match.
    } else if (then.kind == Info::SKIPPED) {
      second = absl::ToUnixSeconds(then.trans);
      if (!follows_real_time_) return second;
    } else {
      return absl::ToUnixSeconds(absl::ToUnixSeconds(then.pre) >= second ? then.pre : then.post);
    }
  }
}

std::optional<uint64_t> Cron::next_after(uint64_t ms) const {
  const auto second = static_cast<int64_t>(ms / 1000);
  const auto turn = second < kLastSecond ? first_from(second + 1) : std::nullopt;
  if (!turn || *turn > kLastSecond) return std::nullopt;
  return static_cast<uint64_t>(*turn) * 1000;
}

Cron::Turns Cron::turns_in(uint64_t from_ms, uint64_t to_ms, uint64_t count_max) const {
  const auto up_to = [&](absl::CivilSecond at) {  // Counts the turns of its hour.
    const auto below = [](uint64_t bits, int end) {
      return static_cast<uint64_t>(std::popcount(bits & ((uint64_t{1} << end) - 1)));
    };
    return below(fields_[kMinute], at.minute()) * below(fields_[kSecond], 60) +
           (fields_[kMinute] >> at.minute() & 1) * below(fields_[kSecond], at.second() + 1);
  };
  const int64_t to = std::min(static_cast<int64_t>(to_ms / 1000), kLastSecond);
  uint64_t count = 0;
  int64_t latest = 0;
  for (auto done = static_cast<int64_t>(from_ms / 1000); done < to && count < count_max;) {
    const auto turn = first_from(done + 1);
    if (!turn || *turn > to) break;
    latest = done = *turn;
    ++count;
    // The rest of the hour is counted at once, unless the clocks change.
    const int64_t local = local_at(*zone_, done - 1) + 1;
    const absl::CivilSecond at = kEpoch + local;
    const int64_t rest = std::min<int64_t>(3599 - at.minute() * 60 - at.second(), to - done);
    if (local_at(*zone_, done + rest) != local + rest) continue;
    count += up_to(at + rest) - up_to(at);
    done += rest;
  }
  for (int64_t bound = to; count != 0 && latest < bound;) {
    const int64_t middle = bound - (bound - latest) / 2;
    if (const auto turn = first_from(middle); turn && *turn <= bound)
      latest = *turn;
    else
      bound = middle - 1;
  }
  return {std::min(count, count_max), static_cast<uint64_t>(latest) * 1000};
}

}  // namespace tarry
