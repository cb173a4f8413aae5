# Programs beside the daemon: a folder each. tarrymq-dump links the broker's storage, and tarrymqctl its settings.
file(GLOB perf_sources CONFIGURE_DEPENDS perf/*.cc)
add_executable(tarrymqperf ${perf_sources})
target_link_libraries(tarrymqperf PRIVATE tarry_io CLI11::CLI11 Threads::Threads OpenSSL::SSL)
target_include_directories(tarrymqperf PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
tarry_compile(tarrymqperf)
# The parser of the options is over half of the program, and runs once.
set_source_files_properties(perf/main.cc PROPERTIES COMPILE_OPTIONS $<$<CONFIG:Release>:-Og>)
# Operations over the HTTP API.
file(GLOB_RECURSE ctl_sources CONFIGURE_DEPENDS ctl/*.cc)
set(ctl_bulk_sources ctl/client.cc ctl/output.cc ctl/terminal.cc ctl/failures/import_file.cc)
list(TRANSFORM ctl_bulk_sources PREPEND ${CMAKE_CURRENT_SOURCE_DIR}/)
list(REMOVE_ITEM ctl_sources ${ctl_bulk_sources})
# Every byte of a long list, an export or an import passes through these files, so they are optimised.
add_library(tarry_ctl_bulk OBJECT ${ctl_bulk_sources})
tarry_compile(tarry_ctl_bulk)
# The AMQP client is compiled again, because the rest of its module needs the storage.
add_library(tarry_ctl_commands OBJECT ${ctl_sources} ../src/links/amqp_client.cc ../src/links/blocking_client.cc)
tarry_compile(tarry_ctl_commands ONCE)
foreach(part tarry_ctl_bulk tarry_ctl_commands)
  target_link_libraries(${part} PUBLIC tarry_settings tarry_amqp CLI11::CLI11 nlohmann_json::nlohmann_json)
  target_include_directories(${part} PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
endforeach()
# The linker keeps the first copy of a template, such as the parser of JSON.
add_executable(tarrymqctl $<TARGET_OBJECTS:tarry_ctl_bulk> $<TARGET_OBJECTS:tarry_ctl_commands>)
if(CMAKE_BUILD_TYPE STREQUAL "Release" AND NOT TARRY_TRIPLET AND NOT TARRY_SANITIZE)
  include(../cmake/ctl_archives.cmake)
endif()
target_link_libraries(tarrymqctl PRIVATE tarry_settings tarry_amqp)

# Reads what the storage module writes, by its own code.
add_executable(tarrymq-dump dump/tarrymq_dump.cc)
target_link_libraries(tarrymq-dump PRIVATE tarry_offline tarry_amqp CLI11::CLI11)
tarry_compile(tarrymq-dump ONCE)
