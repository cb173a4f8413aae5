#pragma once

#include <cstdint>
#include <optional>

#include "http/api/common.h"

namespace tarry::http {

/// Adds `schedule`, `total_ms` and `deliveries_max` to an object. The limit may be the default.
void put_schedule(Json& out, const RetrySettings& settings, std::optional<uint64_t> limit);

}  // namespace tarry::http
