# The libraries of a release, in place of dependencies.cmake. They are all in the sysroot, whose own CMake and pkg-config
# files describe the shared libraries.
function(tarry_archives target)
  add_library(${target} INTERFACE IMPORTED)
  target_link_libraries(${target} INTERFACE ${ARGN})
endfunction()
foreach(headers Threads::Threads Boost::headers nlohmann_json::nlohmann_json CLI11::CLI11)
  tarry_archives(${headers})
endforeach()
tarry_archives(spdlog::spdlog spdlog fmt)
target_compile_definitions(spdlog::spdlog INTERFACE SPDLOG_COMPILED_LIB SPDLOG_FMT_EXTERNAL)
tarry_archives(RocksDB::rocksdb-shared rocksdb snappy lz4 zstd bz2 z)
tarry_archives(OpenSSL::Crypto crypto)
tarry_archives(OpenSSL::SSL ssl crypto)
tarry_archives(re2::re2 re2)
tarry_archives(pcre2::pcre2 pcre2-8)
tarry_archives(isal::isal isal)
tarry_archives(cjose::cjose cjose jansson crypto)
tarry_archives(Boost::url boost_url)
tarry_archives(absl::strings absl_strings absl_strings_internal absl_raw_logging_internal absl_throw_delegate)
tarry_archives(absl::time absl_time absl_time_zone absl_int128)

add_library(tarry_static_start OBJECT packaging/static_start.cc)
target_link_libraries(tarry_flags INTERFACE $<TARGET_OBJECTS:tarry_static_start>)

# Packed relocations help to keep the image under 80 MB. Debian 12's linker has them only for x86.
if(TARRY_TRIPLET MATCHES "^x86_64")
  target_link_options(tarry_flags INTERFACE LINKER:-z,pack-relative-relocs)
endif()
