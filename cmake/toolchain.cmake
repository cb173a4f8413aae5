# The compiler for the static programs of a release and for their libraries. tools/release makes the sysroot.
set(CMAKE_TRY_COMPILE_PLATFORM_VARIABLES TARRY_TRIPLET)
set(CMAKE_SYSTEM_NAME Linux)
string(REGEX MATCH "^[^-]+" CMAKE_SYSTEM_PROCESSOR ${TARRY_TRIPLET})
if(NOT CMAKE_SYSTEM_PROCESSOR STREQUAL CMAKE_HOST_SYSTEM_PROCESSOR)
  set(CMAKE_CROSSCOMPILING_EMULATOR qemu-${CMAKE_SYSTEM_PROCESSOR}-static)
endif()
set(CMAKE_C_COMPILER ${TARRY_TRIPLET}-gcc-12)
set(CMAKE_CXX_COMPILER ${TARRY_TRIPLET}-g++-12)
set(CMAKE_LIBRARY_ARCHITECTURE ${TARRY_TRIPLET})
foreach(kind LIBRARY INCLUDE PACKAGE)
  set(CMAKE_FIND_ROOT_PATH_MODE_${kind} ONLY)
endforeach()

cmake_path(GET CMAKE_CURRENT_LIST_DIR PARENT_PATH top)
set(CMAKE_C_FLAGS_INIT "-fstack-protector-strong -D_FORTIFY_SOURCE=2 -ffunction-sections -fdata-sections \
  \"-ffile-prefix-map=${top}=.\"")
set(CMAKE_CXX_FLAGS_INIT ${CMAKE_C_FLAGS_INIT})
# With -B, the pinned C and C++ libraries come before those that the compiler brings.
set(CMAKE_EXE_LINKER_FLAGS_INIT "-static-pie -Wl,--gc-sections,-z,relro,-z,now,-z,noexecstack \
  \"-B${CMAKE_SYSROOT}/usr/lib/gcc/${TARRY_TRIPLET}/12\" \"-B${CMAKE_SYSROOT}/usr/lib/${TARRY_TRIPLET}\"")
