# Programs beside the daemon: a folder each. Only tarrymq-dump links modules of the broker.
file(GLOB perf_sources CONFIGURE_DEPENDS perf/*.cc)
add_executable(tarrymqperf ${perf_sources})
target_link_libraries(tarrymqperf PRIVATE tarry_flags CLI11::CLI11 Threads::Threads OpenSSL::SSL)
target_include_directories(tarrymqperf PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
target_precompile_headers(tarrymqperf REUSE_FROM tarry_pch)
# Operations over the HTTP API.
file(GLOB ctl_sources CONFIGURE_DEPENDS ctl/*.cc)
add_executable(tarrymqctl ${ctl_sources})
target_link_libraries(tarrymqctl PRIVATE tarry_flags CLI11::CLI11 CURL::libcurl nlohmann_json::nlohmann_json rabbitmq)
target_include_directories(tarrymqctl PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
target_precompile_headers(tarrymqctl REUSE_FROM tarry_pch)
# Their headers (CLI11, JSON) take longer than they do.
set_target_properties(tarrymqctl PROPERTIES UNITY_BUILD_BATCH_SIZE 10)

# Reads what the storage module writes, by its own code.
add_executable(tarrymq-dump dump/tarrymq_dump.cc)
target_link_libraries(tarrymq-dump PRIVATE tarry_storage tarry_amqp CLI11::CLI11)
target_include_directories(tarrymq-dump PRIVATE ${PROJECT_SOURCE_DIR}/src)
target_precompile_headers(tarrymq-dump REUSE_FROM tarry_pch)
