#pragma once

#include <span>
#include <string_view>

// cmake/zones.cmake writes the definitions.
namespace tarry {

struct BuiltInZone {
  std::string_view name, tzif;
};

std::span<const BuiltInZone> built_in_zones();
/// IANA's name of the release, such as "2026a".
std::string_view built_in_zones_version();

}  // namespace tarry
