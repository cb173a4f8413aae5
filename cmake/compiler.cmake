# One set of flags for all of our code.
add_library(tarry_flags INTERFACE)
if(CMAKE_COMPILE_WARNING_AS_ERROR)
  target_compile_options(tarry_flags INTERFACE -Wall -Wextra -Wshadow -Wnon-virtual-dtor)
  # Debian 12's Abseil includes <ciso646>, which has a #warning.
  target_compile_options(tarry_flags INTERFACE -Wno-cpp)
else()
  # Looking for warnings takes a tenth of the compiler's time.
  target_compile_options(tarry_flags INTERFACE -w)
endif()
# Everywhere, so that one precompiled header fits all (re2 and threads ask for -pthread).
target_compile_options(tarry_flags INTERFACE -pthread)
if(NOT CMAKE_SYSTEM_PROCESSOR STREQUAL "x86_64")
  # Data and clusters are shared between architectures, so bytes must compare and numbers must round as on x86-64.
  target_compile_options(tarry_flags INTERFACE -fsigned-char -ffp-contract=off)
endif()
# A libstdc++ that was built for an old glibc, as conda-forge's is, would time waits by the wall clock, which can be stepped.
target_compile_definitions(tarry_flags INTERFACE _GLIBCXX_USE_PTHREAD_COND_CLOCKWAIT=1)
target_include_directories(tarry_flags INTERFACE ${PROJECT_SOURCE_DIR}/include ${PROJECT_SOURCE_DIR}/src)
target_compile_definitions(tarry_flags INTERFACE BOOST_ASIO_SEPARATE_COMPILATION BOOST_BEAST_SEPARATE_COMPILATION
  BOOST_ASIO_NO_DEPRECATED)
if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU")
  # GCC 12 warns of bounds it gets wrong in inlined containers; the sanitizer builds look for the real thing.
  target_compile_options(tarry_flags INTERFACE -Wno-array-bounds -Wno-stringop-overflow -Wno-restrict
    -Wno-maybe-uninitialized -Wno-stringop-overread)
  # In a unity batch GCC takes every source for a header and warns of types with internal linkage.
  target_compile_options(tarry_flags INTERFACE -Wno-subobject-linkage)
  # These passes take another tenth, and tests/bench/instructions shows no gain from them.
  target_compile_options(tarry_flags INTERFACE -fno-schedule-insns2 -fno-ipa-icf -fno-ipa-cp -fno-gcse -fno-tree-pre
    -fno-code-hoisting -fno-tree-vrp -fno-rerun-cse-after-loop -fno-expensive-optimizations)
  # COLD code compiles faster without these passes. The path of a message needs at least the threading of jumps.
  set(tarry_cold_options -fno-thread-jumps -fno-inline-functions-called-once -fno-tree-pta -fno-ipa-modref -fno-dse
    -fno-tree-dse -fno-tree-dominator-opts -fno-tree-loop-optimize -fno-lifetime-dse -fno-ipa-pure-const -fno-tree-sra
    -fno-forward-propagate -fno-tree-sink -fno-tree-reassoc -fno-if-conversion -fno-if-conversion2 -fno-cprop-registers
    -fno-shrink-wrap)
  # The compiler collects its garbage only above 1 GB.
  target_compile_options(tarry_flags INTERFACE -pipe --param=ggc-min-heapsize=1000000)
  # Needed by ccache to see through a precompiled header.
  target_compile_options(tarry_flags INTERFACE -fpch-preprocess)
endif()
if(CMAKE_BUILD_TYPE STREQUAL "Release")
  # The broker parses bytes from strangers, so it is hardened like Debian's packages.
  target_compile_options(tarry_flags INTERFACE -fstack-protector-strong -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2)
  target_link_options(tarry_flags INTERFACE -Wl,-z,relro,-z,now)
endif()
if(TARRY_SANITIZE)
  target_compile_options(tarry_flags INTERFACE -fsanitize=${TARRY_SANITIZE} -fno-omit-frame-pointer)
  target_compile_definitions(tarry_flags INTERFACE TARRY_SANITIZED)
  target_link_options(tarry_flags INTERFACE -fsanitize=${TARRY_SANITIZE})
endif()
if(TARRY_SANITIZE STREQUAL "thread")
  add_library(tarry_tsan_wait STATIC tests/support/tsan_wait.cc)
  target_link_libraries(tarry_flags INTERFACE tarry_tsan_wait)
  target_link_options(tarry_flags INTERFACE LINKER:--wrap=_ZNSt8__detail11__wait_implEPKvRNS_16__wait_args_baseE)
endif()
find_program(TARRY_LLD ld.lld)
if(TARRY_LLD AND NOT CMAKE_CROSSCOMPILING)
  target_link_options(tarry_flags INTERFACE -fuse-ld=lld)
endif()
# A cache that is installed later is not used, because the changed commands would compile everything again.
if(NOT DEFINED TARRY_CCACHE)
  find_program(ccache ccache NO_CACHE)
  string(REGEX REPLACE ".*-NOTFOUND" OFF ccache ${ccache})
  set(TARRY_CCACHE ${ccache} CACHE STRING "The compiler cache, or OFF")
endif()
if(TARRY_CCACHE AND NOT CMAKE_CXX_COMPILER_LAUNCHER)
  # Paths are cached relative to the source tree, so that all clones on a machine share their objects.
  target_compile_options(tarry_flags INTERFACE -ffile-prefix-map=${PROJECT_SOURCE_DIR}=.)
  set(CMAKE_CXX_COMPILER_LAUNCHER ${CMAKE_COMMAND} -E env CCACHE_BASEDIR=${PROJECT_SOURCE_DIR}
    CCACHE_SLOPPINESS=pch_defines,time_macros,include_file_mtime,include_file_ctime ${TARRY_CCACHE})
endif()

# One precompiled header of the standard library for every module of a development build.
file(WRITE ${CMAKE_BINARY_DIR}/tarry_pch.cc "")
add_library(tarry_pch OBJECT EXCLUDE_FROM_ALL ${CMAKE_BINARY_DIR}/tarry_pch.cc)
target_link_libraries(tarry_pch PRIVATE tarry_flags)
set(tarry_pch_headers <algorithm> <array> <atomic> <bit> <chrono> <cstddef> <cstdint> <cstring> <deque> <functional> <map>
  <memory> <mutex> <optional> <set> <span> <string> <string_view> <thread> <tuple> <unordered_map> <utility> <variant>
  <vector>)
target_precompile_headers(tarry_pch PRIVATE ${tarry_pch_headers})
