#pragma once

#include <span>
#include <string>
#include <string_view>

namespace tarry {

inline constexpr size_t kJsonBytesMax = size_t{64} << 10, kJsonDepthMax = 64;

/// Returns the text or the decimal integer at `path`, which has at least one step. It reads only as
/// far as that field, and returns "" if it meets a fault or one of the two bounds first.
std::string json_field(std::string_view json, std::span<const std::string> path);

}  // namespace tarry
