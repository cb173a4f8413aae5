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
# The AMQP client is compiled again, because the rest of its module needs the storage.
add_executable(tarrymqctl ${ctl_sources} ../src/links/amqp_client.cc ../src/links/blocking_client.cc)
target_link_libraries(tarrymqctl PRIVATE tarry_settings tarry_amqp CLI11::CLI11 nlohmann_json::nlohmann_json)
target_include_directories(tarrymqctl PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
tarry_compile(tarrymqctl ONCE)

# Reads what the storage module writes, by its own code.
add_executable(tarrymq-dump dump/tarrymq_dump.cc)
target_link_libraries(tarrymq-dump PRIVATE tarry_offline tarry_amqp CLI11::CLI11)
tarry_compile(tarrymq-dump ONCE)
