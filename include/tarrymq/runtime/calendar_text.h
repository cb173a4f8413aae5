#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

namespace tarry {

/// Reads a date as programs print it (job-spec 5), and returns milliseconds since 1970, rounded up.
/// Unlike parse_instant_ms(), which can refuse a person and say why, it takes a text without a zone
/// for UTC. Any thread may call it. The first use of a zone's name may read small files.
std::optional<int64_t> parse_calendar_text_ms(std::string_view text);

}  // namespace tarry
