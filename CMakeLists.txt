cmake_minimum_required(VERSION 4.4)
# Raise the minor number with each storage format or upgrade step, and add its steps to docs/upgrading.md.
project(tarrymq VERSION 0.28.0 LANGUAGES CXX)

set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)   # There are no modules, and a source that is scanned cannot join a unity batch.
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})

option(TARRY_TESTS "Build the tests" OFF)
option(TARRY_DETAIL_TESTS "The target all also builds the unit tests of the group details" ON)
option(TARRY_LONG_TESTS "Also build fault_test, the simulations and the replays of the fuzz targets" OFF)
option(TARRY_BENCH "Build the benchmarks" OFF)
option(TARRY_FUZZ "Build the libFuzzer targets (Clang only)" OFF)
set(TARRY_SANITIZE "" CACHE STRING "Sanitizers, as -fsanitize= takes them")

include(cmake/compiler.cmake)
if(TARRY_TRIPLET)
  include(cmake/static.cmake)
else()
  include(cmake/dependencies.cmake)
endif()
include(cmake/modules.cmake)

# The modules. What each may include is in tools/check_layers; src/README.md is the map.
# Ninja compiles them in this order, so small ones at the end keep every core busy.
tarry_module(runtime WITH amqp LINK tarry_version absl::strings absl::time spdlog::spdlog Boost::headers Threads::Threads)
tarry_module(storage MODULES runtime LINK RocksDB::rocksdb-shared isal::isal)
tarry_module(queue WITH retry MODULES storage LINK nlohmann_json::nlohmann_json)
tarry_module(session WITH routing net MODULES queue io)
tarry_module(broker COLD MODULES session links oauth LINK OpenSSL::Crypto re2::re2 pcre2::pcre2 crypt)
target_compile_definitions(tarry_broker PUBLIC $<$<NOT:$<CONFIG:Release>>:TARRY_CHECKED_LOCKS>)
tarry_module(http COLD WITH monitor MODULES broker)
target_link_libraries(tarry_http INTERFACE tarry_pages)
tarry_module(cluster COLD WITH links oauth MODULES queue io LINK cjose::cjose)
tarry_module(io COLD MODULES runtime LINK OpenSSL::SSL Boost::url)
tarry_module(main ONCE MODULES settings http cluster offline LINK CLI11::CLI11)
tarry_module(settings ONCE MODULES io)
# The linker keeps the first copy of a template, so the modules that are optimised most come first.
add_executable(tarrymq ${tarry_objects})
target_link_libraries(tarrymq PRIVATE tarry_main)

# What reads a data directory without opening its store, for tarrymq-dump and tarrymq --check-going-back.
file(GLOB offline_sources CONFIGURE_DEPENDS src/storage/offline/*.cc)
add_library(tarry_offline STATIC ${offline_sources})
target_link_libraries(tarry_offline PUBLIC tarry_storage)
tarry_compile(tarry_offline COLD)
add_subdirectory(tools)
include(cmake/install.cmake)

if(TARRY_TESTS)
  enable_testing()
  add_subdirectory(tests)
endif()
if((TARRY_TESTS AND TARRY_LONG_TESTS) OR TARRY_FUZZ)
  add_subdirectory(tests/fuzz)
endif()
