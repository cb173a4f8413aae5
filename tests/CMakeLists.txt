# Each module's unit tests are one program: tests/unit/<module>/*_test.cc. tests/<kind>/<name>_test.cc: one program a kind.
# OPTIMISED: the test's own code too, not only the modules'. A test's label is its group in tools/test.
# SLOW is a filter for the cases that belong to the group details instead.
include(GoogleTest)

# What a test does itself takes no time worth optimising, and half of its compile went into that and into GoogleTest's
# headers: so a precompiled header with them, without optimisation.
add_library(tarry_test_flags INTERFACE)
target_link_libraries(tarry_test_flags INTERFACE tarry_flags GTest::gtest GTest::gmock)
target_compile_options(tarry_test_flags INTERFACE -O0)
file(WRITE ${CMAKE_BINARY_DIR}/tarry_test_pch.cc "")
add_library(tarry_test_pch OBJECT ${CMAKE_BINARY_DIR}/tarry_test_pch.cc)
target_link_libraries(tarry_test_pch PRIVATE tarry_test_flags)
target_precompile_headers(tarry_test_pch PRIVATE ${tarry_pch_headers} <gmock/gmock.h> <gtest/gtest.h>)

# Only this library contains the path of the source tree. The tests' own objects are then the same in every clone.
add_library(tarry_source_tree STATIC support/source_tree.cc)
target_link_libraries(tarry_source_tree PRIVATE tarry_flags)
target_include_directories(tarry_source_tree PRIVATE ${PROJECT_SOURCE_DIR}/tests)
target_compile_definitions(tarry_source_tree PRIVATE TARRY_SOURCE_DIR="${PROJECT_SOURCE_DIR}")

function(tarry_tests target dir)
  cmake_parse_arguments(T "OPTIMISED" "LABEL;SLOW" "MODULES;LINK" ${ARGN})
  file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/${dir}/*_test.cc)
  if(NOT sources)
    return()
  endif()
  add_executable(${target} ${sources})
  list(TRANSFORM T_MODULES PREPEND tarry_)
  target_link_libraries(${target} PRIVATE tarry_flags ${T_MODULES} ${T_LINK} tarry_source_tree
    GTest::gtest GTest::gmock GTest::gtest_main)
  if(T_OPTIMISED)
    tarry_compile(${target} COLD)
  else()
    target_link_libraries(${target} PRIVATE tarry_test_flags)
    target_precompile_headers(${target} REUSE_FROM tarry_test_pch)
  endif()
  target_include_directories(${target} PRIVATE ${PROJECT_SOURCE_DIR}/tests)
  if(T_LABEL STREQUAL "details" AND NOT TARRY_DETAIL_TESTS)
    set_target_properties(${target} PROPERTIES EXCLUDE_FROM_ALL ON)
  elseif(T_SLOW)
    gtest_discover_tests(${target} TEST_FILTER "-${T_SLOW}" PROPERTIES LABELS ${T_LABEL} DISCOVERY_TIMEOUT 60)
    gtest_discover_tests(${target} TEST_FILTER "${T_SLOW}" PROPERTIES LABELS details DISCOVERY_TIMEOUT 60)
  else()
    gtest_discover_tests(${target} PROPERTIES LABELS ${T_LABEL} DISCOVERY_TIMEOUT 60)
  endif()
endfunction()

tarry_tests(storage_test unit/storage LABEL core SLOW "DueIndex.AgreesWithAModel*:DueIndex.LosesAndDoubles*" MODULES storage)
tarry_tests(retry_test unit/retry LABEL core MODULES retry)
foreach(module runtime io settings amqp routing queue session net links broker http cluster)
  tarry_tests(${module}_test unit/${module} LABEL details MODULES ${module})
endforeach()
file(GLOB queue_tests CONFIGURE_DEPENDS unit/queue/*/*_test.cc)
target_sources(queue_test PRIVATE ${queue_tests})
# A program with this object audits each queue after each turn.
add_library(tarry_queue_audit OBJECT EXCLUDE_FROM_ALL support/queue_audit.cc)
target_link_libraries(tarry_queue_audit PRIVATE tarry_flags tarry_queue)
target_compile_options(tarry_queue_audit PRIVATE -fno-access-control)
tarry_compile(tarry_queue_audit)
target_link_libraries(queue_test PRIVATE tarry_queue_audit)
target_sources(session_test PRIVATE unit/session/fake_queues.cc)
target_sources(net_test PRIVATE unit/session/fake_queues.cc)
file(GLOB monitor_tests CONFIGURE_DEPENDS unit/monitor/*_test.cc)
target_sources(http_test PRIVATE ${monitor_tests})
target_link_libraries(http_test PRIVATE tarry_settings)
# A file system that crashes where a test wants it to.
add_library(tarry_faults STATIC support/faulty_file_system.cc support/rocks_files.cc)
target_link_libraries(tarry_faults PUBLIC tarry_offline)
target_include_directories(tarry_faults PUBLIC ${PROJECT_SOURCE_DIR}/tests)
tarry_compile(tarry_faults)
target_link_libraries(storage_test PRIVATE tarry_faults)
target_link_libraries(broker_test PRIVATE tarry_faults)
target_link_libraries(cluster_test PRIVATE tarry_faults)
if(TARRY_BENCH)
  add_executable(storage_bench bench/storage_bench.cc)
  target_link_libraries(storage_bench PRIVATE tarry_storage)
  tarry_compile(storage_bench)
  # What the machine can do when a broker does next to nothing.
  add_executable(ceiling bench/ceiling.cc)
  target_link_libraries(ceiling PRIVATE tarry_flags)
  find_package(benchmark REQUIRED)
  add_executable(micro_bench bench/micro_bench.cc)
  target_link_libraries(micro_bench PRIVATE tarry_storage tarry_routing tarry_amqp benchmark::benchmark)
  tarry_compile(micro_bench)
  # A message's whole way on one thread: what tests/bench/instructions counts.
  add_executable(path_bench bench/path_bench.cc ${PROJECT_SOURCE_DIR}/tools/perf/wire.cc)
  target_link_libraries(path_bench PRIVATE tarry_broker tarry_faults)
  target_include_directories(path_bench PRIVATE ${PROJECT_SOURCE_DIR}/tools ${PROJECT_SOURCE_DIR}/tests)
  tarry_compile(path_bench)
endif()
if(TARRY_LONG_TESTS)
  tarry_tests(fault_test fault/storage LABEL faults MODULES storage LINK tarry_faults)
  target_sources(fault_test PRIVATE ${PROJECT_SOURCE_DIR}/src/main/broker_time.cc)
  # The whole broker but its sockets on one thread, from a seed; it has a main of its own (sim_test --seed N).
  tarry_tests(sim_test sim OPTIMISED LABEL faults MODULES broker LINK tarry_faults tarry_queue_audit)
  file(GLOB sim_sources CONFIGURE_DEPENDS sim/*.cc sim/mix/*.cc)
  list(FILTER sim_sources EXCLUDE REGEX "_test.cc$")
  file(GLOB crash_tests CONFIGURE_DEPENDS sim/crashes/*_test.cc)
  target_sources(sim_test PRIVATE ${crash_tests} ${sim_sources})
  # Random scenarios are checked against an exact model (docs/internals/simulation.md).
  tarry_tests(scenario_test sim/scenario OPTIMISED LABEL faults MODULES broker LINK tarry_faults tarry_queue_audit)
  file(GLOB scenario_sources CONFIGURE_DEPENDS sim/scenario/*.cc)
  list(FILTER scenario_sources EXCLUDE REGEX "_test.cc$")
  target_sources(scenario_test PRIVATE ${scenario_sources} sim/seeds.cc sim/sim_entropy.cc sim/sim_link.cc)
  # Days of modelled queues go through the real survey, and its alarms are scored.
  tarry_tests(days_test sim/days OPTIMISED LABEL faults MODULES http)
  target_sources(days_test PRIVATE sim/days/plan.cc sim/days/model_queue.cc sim/days/score.cc)
  # Scenes with planted culprits score whom the real broker blames.
  tarry_tests(blame_test sim/blame OPTIMISED LABEL faults MODULES http LINK tarry_faults)
  target_sources(blame_test PRIVATE sim/blame/plan.cc sim/blame/scene.cc sim/seeds.cc sim/sim_entropy.cc sim/sim_link.cc)
endif()
tarry_tests(main_test unit/main LABEL details MODULES settings storage LINK CLI11::CLI11)
# Of the daemon what stands on its own: its main() is tried from outside, in conformance/.
target_sources(main_test PRIVATE ${PROJECT_SOURCE_DIR}/src/main/broker_time.cc
  ${PROJECT_SOURCE_DIR}/src/main/command_line.cc ${PROJECT_SOURCE_DIR}/src/main/machine_memory.cc
  ${PROJECT_SOURCE_DIR}/src/main/descriptor_budget.cc
  ${PROJECT_SOURCE_DIR}/src/main/memory_budget.cc ${PROJECT_SOURCE_DIR}/src/main/memory_watch.cc
  ${PROJECT_SOURCE_DIR}/src/main/service_manager.cc)

# The house rules, and that their checks find breaches.
foreach(check layers style)
  add_test(NAME check_${check} COMMAND ${PROJECT_SOURCE_DIR}/tools/check_${check} ${PROJECT_SOURCE_DIR})
  add_test(NAME check_${check}_finds_breaches COMMAND ${PROJECT_SOURCE_DIR}/tools/check_${check} --self-test)
  set_tests_properties(check_${check} check_${check}_finds_breaches PROPERTIES LABELS core)
endforeach()
