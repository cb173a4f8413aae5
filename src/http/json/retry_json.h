#pragma once

#include <cstdint>
#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>

#include "http/api/common.h"

namespace tarry::http {

/// Fails the reader if `object` has a key that is not `known`: a misspelt filter must not match
/// everything.
bool only_known(const Json& object, std::initializer_list<std::string_view> known,
                const std::string& what, BodyReader& reader);
/// Adds `schedule`, `total_ms` and `deliveries_max` to an object. The limit may be the default.
void put_schedule(Json& out, const RetrySettings& settings, std::optional<uint64_t> limit);

}  // namespace tarry::http
