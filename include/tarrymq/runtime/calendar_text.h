#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

namespace tarry {

/// A person can be refused and told why, while a job's due time has to mean something.
enum class ZonelessTime : uint8_t { utc, refused };

/// Reads a date as programs print it (job-spec 5), and returns milliseconds since 1970, rounded up.
/// Any thread may call it. The first use of a zone's name may read small files.
std::optional<int64_t> parse_calendar_text_ms(std::string_view text,
                                              ZonelessTime zoneless = ZonelessTime::utc);

}  // namespace tarry
