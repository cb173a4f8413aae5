#include "tarrymq/runtime/duration.h"

#include <absl/strings/ascii.h>
#include <absl/time/time.h>
#include <fmt/compile.h>

#include <algorithm>
#include <charconv>
#include <cmath>
#include <numeric>

#include "tarrymq/runtime/calendar_text.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

struct TimeUnit {
  std::string_view name;
  uint64_t ms;
};
constexpr uint64_t kMsPerDay = 86'400'000;
constexpr TimeUnit kWrittenUnits[] = {
    {"d", kMsPerDay}, {"h", 3'600'000}, {"m", 60'000}, {"s", 1000}, {"ms", 1}};
/// These are only read. The capitals are RabbitMQ's.
constexpr TimeUnit kOtherUnits[] = {{"Y", 365 * kMsPerDay},
                                    {"M", 30 * kMsPerDay},
                                    {"D", kMsPerDay},
                                    {"min", 60'000},
                                    {"sec", 1000}};

/// Returns 0 if there is no such unit.
uint64_t unit_ms_of(std::string_view name) {
  for (const TimeUnit& unit : kWrittenUnits)
    if (unit.name == name) return unit.ms;
  for (const TimeUnit& unit : kOtherUnits)
    if (unit.name == name) return unit.ms;
  return 0;
}

/// Reads a text that is a number without a sign. A double holds every duration exactly.
std::optional<double> decimal_of(std::string_view text) {
  text = without_white_space(text);
  double number = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  if (error != std::errc{} || end != text.data() + text.size() || !std::isfinite(number)) return {};
  return text.starts_with('-') ? std::nullopt : std::optional(number);
}

/// Removes the characters before `end` from the text, and returns them.
std::string_view take_until(std::string_view& text, size_t end) {
  const std::string_view taken = text.substr(0, end);
  text.remove_prefix(taken.size());
  return taken;
}

/// It needs a zone, because a guess could choose the wrong hours.
std::optional<uint64_t> calendar_ms_of(std::string text) {
  // A query turns the + of an offset into a space.
  const size_t space = text.rfind(' ');
  if (space != text.npos && space > text.find(':') && absl::ascii_isdigit(text[space + 1]))
    text[space] = '+';
  const auto ms = parse_calendar_text_ms(text, ZonelessTime::refused);
  return ms ? std::optional<uint64_t>(std::max<int64_t>(*ms, 0)) : std::nullopt;
}

struct Share {
  double count;
  uint64_t period_ms;
};

/// Reads "COUNT/PERIOD" or "COUNT".
std::optional<Share> share_of(std::string_view text) {
  const auto count = decimal_of(take_until(text, text.find('/')));
  const std::string period(text.empty() ? "s" : without_white_space(text.substr(1)));
  const auto period_ms = parse_duration_ms(unit_ms_of(period) > 0 ? "1" + period : period);
  return count && period_ms ? std::optional(Share{*count, *period_ms}) : std::nullopt;
}

}  // namespace

std::optional<uint64_t> parse_duration_ms(std::string_view text, const DurationRule& rule) {
  constexpr std::string_view kDigits = "0123456789.";
  text = without_white_space(text);
  double ms = 0;
  uint64_t last_unit_ms = UINT64_MAX;
  do {
    const auto count = decimal_of(take_until(text, text.find_first_not_of(kDigits)));
    const bool is_bare = text.empty() && last_unit_ms == UINT64_MAX;
    const std::string_view unit =
        without_white_space(take_until(text, text.find_first_of(kDigits)));
    const uint64_t unit_ms = is_bare ? rule.bare_unit_ms : unit_ms_of(unit);
    if (!count || unit_ms == 0 || unit_ms >= last_unit_ms || (unit == "M" && !rule.months))
      return {};
    // Who writes 1.5 does not mean milliseconds.
    if (is_bare && unit_ms == 1 && *count != std::floor(*count)) return {};
    ms += *count * static_cast<double>(unit_ms);
    last_unit_ms = unit_ms;
  } while (!text.empty());
  ms = std::round(ms);
  if (ms < static_cast<double>(rule.min_ms) || ms > static_cast<double>(rule.max_ms)) return {};
  return std::min(static_cast<uint64_t>(ms), rule.max_ms);
}

std::string duration_form(const DurationRule& rule) {
  std::string form = "a duration such as 30s, 1.5s or 1h30m (with ms, s, m, h or d)";
  if (rule.bare_unit_ms != 0)
    form += rule.bare_unit_ms == 1 ? " or a number of milliseconds" : " or a number of seconds";
  if (rule.max_ms >= kAgeMsMax)
    return rule.min_ms == 0 ? form : form + ", at least " + duration_text(rule.min_ms);
  return form + ", from " + duration_text(rule.min_ms) + " to " +
         (rule.max_ms == kDurationMsMax ? "49 days" : duration_text(rule.max_ms));
}

std::string duration_text(uint64_t ms) {
  if (ms < 1000) return ms == 0 ? "0s" : std::to_string(ms) + "ms";
  std::string text;
  for (const auto& [unit, unit_ms] : kWrittenUnits) {
    if (unit == "s") break;
    if (ms >= unit_ms) text += std::to_string(ms / unit_ms).append(unit);
    ms %= unit_ms;
  }
  if (ms == 0) return text;
  std::string fraction = "." + std::to_string(1000 + ms % 1000).substr(1);
  fraction.erase(fraction.find_last_not_of(".0") + 1);
  return text + std::to_string(ms / 1000) + fraction + "s";
}

std::string rough_duration_text(uint64_t ms) {
  const uint64_t step_ms = ms >= kMsPerDay   ? 3'600'000
                           : ms >= 3'600'000 ? 60'000
                           : ms >= 60'000    ? 1000
                           : ms >= 1000      ? 100
                                             : 1;
  return duration_text(ms - ms % step_ms);
}

std::string stored_duration_text(uint64_t ms) {
  for (const auto& [unit, unit_ms] : kWrittenUnits) {
    if (ms >= unit_ms && ms % unit_ms == 0) return std::to_string(ms / unit_ms).append(unit);
  }
  return "0ms";
}

std::optional<uint64_t> parse_instant_ms(std::string_view text, uint64_t now_ms, Towards towards) {
  text = without_white_space(text);
  if (text == "now") return now_ms;
  if (const auto number = whole_number<uint64_t>(text)) {
    // Seconds would pass for a day in January 1970, and everything is later than that.
    const bool is_seconds = *number > now_ms / 2000 && *number < now_ms / 500;
    return is_seconds || *number > uint64_t{INT64_MAX} ? std::nullopt : number;
  }
  if (text.find(':') != text.npos) return calendar_ms_of(std::string(text));
  if (text.ends_with(" ago")) {
    text.remove_suffix(4);
    towards = Towards::past;
  } else if (text.starts_with("in ")) {
    text.remove_prefix(3);
    towards = Towards::future;
  }
  const auto ms = parse_duration_ms(text, kAgeRule);
  if (!ms) return {};
  return towards == Towards::future ? now_ms + *ms : now_ms - std::min(now_ms, *ms);
}

std::string instant_text(int64_t ms) {
  // FormatTime would take a twentieth of a list of idle queues.
  const auto at = absl::CivilSecond(1970) + absl::ToUnixSeconds(absl::FromUnixMillis(ms));
  return fmt::format(FMT_COMPILE("{}-{:02}-{:02}T{:02}:{:02}:{:02}Z"), at.year(), at.month(),
                     at.day(), at.hour(), at.minute(), at.second());
}

std::optional<Rate> parse_rate(std::string_view text) {
  constexpr std::string_view kBurst = " burst ";
  constexpr double kCountMax = 1'000'000;
  if (text.size() > 64) return {};
  const auto share = share_of(take_until(text, text.find(kBurst)));
  const double burst = text.empty() ? 1 : decimal_of(text.substr(kBurst.size())).value_or(0);
  if (!share || share->count > kCountMax) return {};
  if (burst < 1 || burst > kCountMax || burst != std::floor(burst)) return {};
  // A fraction becomes a whole count in a longer period.
  constexpr uint64_t kScale = 1'000'000;
  const auto scaled = static_cast<uint64_t>(std::llround(share->count * kScale));
  const uint64_t common = std::gcd(scaled, kScale), count = scaled / common;
  const uint64_t period_ms = share->period_ms * (kScale / common);
  if (count == 0 || static_cast<double>(count) > kCountMax || period_ms > kDurationMsMax) return {};
  return Rate{static_cast<uint32_t>(count), static_cast<uint32_t>(period_ms),
              static_cast<uint32_t>(burst)};
}

std::optional<double> parse_pace(std::string_view text) {
  const auto share = share_of(text);
  if (!share) return {};
  return share->count / (static_cast<double>(share->period_ms) / 1000);
}

std::string rate_text(const Rate& rate) {
  std::string period = stored_duration_text(rate.period_ms);
  if (period[0] == '1' && period[1] >= 'a') period.erase(0, 1);
  return std::to_string(rate.count) + "/" + period +
         (rate.burst == 1 ? "" : " burst " + std::to_string(rate.burst));
}

}  // namespace tarry
