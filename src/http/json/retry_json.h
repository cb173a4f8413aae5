#pragma once

#include <cstdint>
#include <optional>

#include "http/api/common.h"

namespace tarry::http {

/// Adds `schedule`, `total_ms` and `deliveries_max` to an object. The limit may be the default.
void put_schedule(Json& out, const RetrySettings& settings, std::optional<uint64_t> limit);
/// Looks at the body and the query of a request that writes a rule.
bool asks_for_dry_run(const Request& request, BodyReader& reader);

}  // namespace tarry::http
