#pragma once

#include <array>
#include <charconv>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "tarrymq/runtime/spaces.h"

// Durations as users write them, such as "250ms" and "15m" (flow-spec 1).
namespace tarry {

inline constexpr uint64_t kDurationMsMax = 4'294'967'295;

/// Says in an error text what parse_duration_ms() accepts.
inline constexpr std::string_view kDurationForm =
    "a whole number with ms, s, m, h or d, from 1ms to 4294967295ms (49 days)";

inline constexpr std::array<std::pair<std::string_view, uint64_t>, 5> kDurationUnits{
    {{"d", 86'400'000}, {"h", 3'600'000}, {"m", 60'000}, {"s", 1000}, {"ms", 1}}};

/// Returns nothing unless `text` has the form kDurationForm. Spaces around it are ignored.
inline std::optional<uint64_t> parse_duration_ms(std::string_view text) {
  text = without_spaces(text);
  uint64_t count = 0;  // It stays 0 if there is no number or if that is too large.
  const char* end = std::from_chars(text.data(), text.data() + text.size(), count).ptr;
  text.remove_prefix(static_cast<size_t>(end - text.data()));
  for (const auto& [unit, unit_ms] : kDurationUnits) {
    if (text == unit && count >= 1 && count <= kDurationMsMax / unit_ms) return count * unit_ms;
  }
  return std::nullopt;
}

/// Uses the largest unit that is exact, so 120000 gives "2m" and 90000 gives "90s".
inline std::string duration_text(uint64_t ms) {
  for (const auto& [unit, unit_ms] : kDurationUnits) {
    if (ms >= unit_ms && ms % unit_ms == 0) return std::to_string(ms / unit_ms).append(unit);
  }
  return "0ms";
}

}  // namespace tarry
