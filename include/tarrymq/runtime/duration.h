#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/runtime/rate.h"

// Durations, instants and rates as users write them (flow-spec 1). Every command, route, form and
// setting reads them with these functions. Each parser has a form, which continues the words "must
// be" or "expected" in a refusal.
namespace tarry {

/// The longest delay, 49 days, and a bound for ages, 1,000 years.
inline constexpr uint64_t kDurationMsMax = 4'294'967'295, kAgeMsMax = 31'536'000'000'000;

struct DurationRule {
  /// What a number without a unit counts, such as 1000 for seconds. With 0, it needs a unit.
  uint64_t bare_unit_ms = 0;
  uint64_t min_ms = 1, max_ms = kDurationMsMax;
  /// Allows M for 30 days, as RabbitMQ's streams do. Elsewhere it would be taken for minutes.
  bool months = false;
};
inline constexpr DurationRule kAgeRule{.max_ms = kAgeMsMax};
inline constexpr DurationRule kStreamAgeRule{.max_ms = kAgeMsMax, .months = true};

/// Reads a text such as "250ms", "1.5s", "1h30m" or "2 min 5 s", and rounds it to milliseconds.
std::optional<uint64_t> parse_duration_ms(std::string_view text, const DurationRule& rule = {});
std::string duration_form(const DurationRule& rule = {});
/// Writes a duration exactly, such as "250ms", "1.5s" or "1h30m".
std::string duration_text(uint64_t ms);
/// Writes a measured duration in the same way, but only its two largest units.
std::string rough_duration_text(uint64_t ms);
/// Writes a whole number with one unit, such as "90m". Stored texts have this form.
std::string stored_duration_text(uint64_t ms);

/// Says whether a duration that stands for an instant lies before now or after it.
enum class Towards : uint8_t { past, future };
inline constexpr std::string_view kInstantForm =
    "a time with its zone such as 2026-01-31T12:00:00Z or 2026-01-31T13:00+01:00, a duration from "
    "now such as 5h, or milliseconds (not seconds) since 1970";

/// Returns milliseconds since 1970. Besides kInstantForm, it reads "now", "5h ago" and "in 5h".
std::optional<uint64_t> parse_instant_ms(std::string_view text, uint64_t now_ms,
                                         Towards towards = Towards::past);
/// Writes whole seconds in UTC, such as "2026-01-31T12:00:00Z".
std::string instant_text(int64_t ms);

inline constexpr std::string_view kRateForm =
    "a rate such as 10/s, 300/15m or 1000/h burst 50, with a count and a burst from 1 to 1000000";
inline constexpr std::string_view kPaceForm = "a rate such as 100/s, 10/m or 0.5/s";

/// Reads kRateForm. A bare number counts per second, and "0.5/s" becomes 1 in 2 seconds.
std::optional<Rate> parse_rate(std::string_view text);
/// Reads the same texts as a number per second, which may be 0. A pace has no burst and no bound.
std::optional<double> parse_pace(std::string_view text);
/// Writes the form that is stored.
std::string rate_text(const Rate& rate);

}  // namespace tarry
