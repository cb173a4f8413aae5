# tarry_compile(TARGET [COLD | ONCE]) gives a target the flags of our code. A release spends less time on optimising
# COLD code, where -O2 saves no measurable time, and the least on code that runs ONCE in the life of a process.
function(tarry_compile target)
  target_link_libraries(${target} PUBLIC tarry_flags)
  if(NOT CMAKE_BUILD_TYPE STREQUAL "Release")
    # A release has few units, and GCC would give each the header's level of optimisation.
    target_precompile_headers(${target} REUSE_FROM tarry_pch)
  elseif("COLD" IN_LIST ARGN)
    target_compile_options(${target} PRIVATE -O1 ${tarry_cold_options})
  elseif("ONCE" IN_LIST ARGN)
    target_compile_options(${target} PRIVATE -Og)
  endif()
endfunction()

# tarry_module(NAME [COLD | ONCE] [WITH <small modules>] MODULES <modules it may use> LINK <libraries>): a library of every
# .cc below src/NAME, except those of offline/. It also takes the sources of the small modules, because a unit of their own
# would compile the same headers and templates again.
function(tarry_module name)
  cmake_parse_arguments(R "" "" "WITH;MODULES;LINK" ${ARGN})
  add_library(tarry_${name} STATIC)
  foreach(module ${name} ${R_WITH})
    file(GLOB_RECURSE sources RELATIVE ${PROJECT_SOURCE_DIR} CONFIGURE_DEPENDS src/${module}/*.cc)
    list(FILTER sources EXCLUDE REGEX /offline/)
    target_sources(tarry_${name} PRIVATE ${sources})
  endforeach()
  foreach(module ${R_WITH})
    add_library(tarry_${module} ALIAS tarry_${name})
  endforeach()
  list(TRANSFORM R_MODULES PREPEND tarry_)
  target_link_libraries(tarry_${name} PUBLIC ${R_MODULES} ${R_LINK})
  tarry_compile(tarry_${name} ${R_UNPARSED_ARGUMENTS})
  set(tarry_objects ${tarry_objects} $<TARGET_OBJECTS:tarry_${name}> PARENT_SCOPE)
endfunction()

# The web pages and the recipes become bytes in a library. As a part of http, they would hold up its compilation until
# the modules below it are built.
file(GLOB_RECURSE pages CONFIGURE_DEPENDS src/http/pages/* src/http/protect/frameworks/* docs/recipes/*)
add_custom_command(OUTPUT pages.cc DEPENDS ${pages} cmake/assets.cmake
  COMMAND ${CMAKE_COMMAND} -DTOP=${PROJECT_SOURCE_DIR} -DOUT=pages.cc -P ${PROJECT_SOURCE_DIR}/cmake/assets.cmake)
add_library(tarry_pages STATIC pages.cc)
target_link_libraries(tarry_pages PRIVATE tarry_flags)

# The version and the commit. They are read again when a source changes or git moves HEAD.
execute_process(COMMAND git -C ${PROJECT_SOURCE_DIR} rev-parse --absolute-git-dir OUTPUT_VARIABLE git_folder
  OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
file(GLOB heads CONFIGURE_DEPENDS ${git_folder}/HEAD ${git_folder}/logs/HEAD)
file(GLOB_RECURSE named CONFIGURE_DEPENDS src/*.cc src/*.h include/*.h tools/*.cc tools/*.h)
add_custom_command(OUTPUT version.cc DEPENDS ${heads} ${named} ${pages} cmake/version.cmake
  COMMAND ${CMAKE_COMMAND} -DTOP=${PROJECT_SOURCE_DIR} -DVERSION=${PROJECT_VERSION} -DOUT=${CMAKE_BINARY_DIR}/version.cc
    -P ${PROJECT_SOURCE_DIR}/cmake/version.cmake)
add_library(tarry_version STATIC version.cc)
target_link_libraries(tarry_version PRIVATE tarry_flags)
