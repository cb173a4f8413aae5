cmake_minimum_required(VERSION 3.25)
project(tarrymq VERSION 0.1.0 LANGUAGES CXX)

set(CMAKE_CXX_STANDARD 20)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})

option(TARRY_TESTS "Build the tests" ON)
option(TARRY_BENCH "Build the benchmarks" OFF)
option(TARRY_FUZZ "Build the libFuzzer targets (Clang only)" OFF)
set(TARRY_SANITIZE "" CACHE STRING "Sanitizers, as -fsanitize= takes them")

include(cmake/compiler.cmake)
include(cmake/dependencies.cmake)
include(cmake/modules.cmake)

# These bring the whole of a library's implementation: they stand alone in a unity build.
set_source_files_properties(src/runtime/asio_impl.cc src/http/asio_ssl_impl.cc src/runtime/beast_impl.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

# The modules, lowest first. What each may include is in tools/check_layers; src/README.md is the map.
tarry_module(runtime LINK spdlog::spdlog Boost::headers Threads::Threads OpenSSL::SSL)
tarry_module(amqp MODULES runtime)
tarry_module(storage MODULES runtime LINK RocksDB::rocksdb-shared isal::isal)
tarry_module(routing MODULES runtime amqp)
tarry_module(retry MODULES runtime storage)
tarry_module(queue MODULES runtime amqp storage retry)
tarry_module(session MODULES runtime amqp routing queue)
tarry_module(net MODULES runtime session LINK OpenSSL::SSL)
tarry_module(broker MODULES runtime amqp storage routing retry queue session net
           LINK nlohmann_json::nlohmann_json OpenSSL::Crypto re2::re2 pcre2::pcre2 crypt)
tarry_module(http MODULES runtime amqp broker LINK nlohmann_json::nlohmann_json prometheus::core)
set_target_properties(tarry_http PROPERTIES UNITY_BUILD_BATCH_SIZE 9)  # Beast's and JSON's headers take longer than these do
tarry_module(cluster MODULES runtime storage LINK nlohmann_json::nlohmann_json OpenSSL::SSL isal::isal)
tarry_program(tarrymq DIR src/main MODULES broker net http cluster LINK CLI11::CLI11)
add_subdirectory(tools)
include(cmake/install.cmake)

if(TARRY_TESTS)
  enable_testing()
  add_subdirectory(tests)
endif()
if(TARRY_TESTS OR TARRY_FUZZ)
  add_subdirectory(tests/fuzz)
endif()
