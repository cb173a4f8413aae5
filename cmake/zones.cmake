# The time zones of the build's tzdata become a library, so that the broker has them on any host.
set(zoneinfo ${CMAKE_SYSROOT}/usr/share/zoneinfo)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${zoneinfo}/tzdata.zi)
file(STRINGS ${zoneinfo}/tzdata.zi zone_lines REGEX "^(# version|Z|L) ")
foreach(line ${zone_lines})
  # The lines are "Z ZONE ..." and "L ZONE ALIAS". Debian 13 has no files for old aliases.
  string(REGEX MATCH "^(.) ([^ ]+) ([^ ]+)" line "${line}")
  set(file ${zoneinfo}/${CMAKE_MATCH_2})
  if(CMAKE_MATCH_1 STREQUAL "#")
    set(zone_version ${CMAKE_MATCH_3})
  elseif(EXISTS ${file})
    file(SIZE ${file} size)
    file(MD5 ${file} sum)
    set(label tarry_zone_${sum})
    if(NOT DEFINED ${label})
      set(${label} ON)
      string(APPEND zone_files "extern \"C\" const char ${label}[];\n"
        "asm(R\"(.pushsection .rodata; .globl ${label}; ${label}: .incbin \"${file}\"; .popsection)\");\n")
    endif()
    set(name ${CMAKE_MATCH_2})
    if(CMAKE_MATCH_1 STREQUAL "L")
      set(name ${CMAKE_MATCH_3})
    endif()
    string(APPEND zone_rows "  {\"${name}\", {${label}, ${size}}},\n")
  endif()
endforeach()
file(CONFIGURE OUTPUT zones.cc @ONLY CONTENT [[
#include "runtime/built_in_zones.h"
@zone_files@
constexpr tarry::BuiltInZone kZones[] = {
@zone_rows@};
std::span<const tarry::BuiltInZone> tarry::built_in_zones() { return kZones; }
std::string_view tarry::built_in_zones_version() { return "@zone_version@"; }
]])
add_library(tarry_zones STATIC ${CMAKE_BINARY_DIR}/zones.cc)
target_link_libraries(tarry_zones PRIVATE tarry_flags absl::time)
# As units of their own, they stay out of the programs that need no time zones.
set_source_files_properties(src/runtime/calendar_text.cc src/broker/registry/cron.cc src/runtime/zone_database.cc
                            PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
