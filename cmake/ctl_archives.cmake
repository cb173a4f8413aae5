# Links the C++ libraries of tarrymqctl from their archives, because loading the shared ones takes as long as all the rest
# of a command. OpenSSL and the C library stay shared, so that the tool gets their fixes. Some systems ship no archives.
foreach(name stdc++ absl_strings boost_url)
  find_library(archive_${name} lib${name}.a HINTS ${CMAKE_CXX_IMPLICIT_LINK_DIRECTORIES} NO_CACHE)
  if(NOT archive_${name})
    return()
  endif()
endforeach()
cmake_path(GET archive_absl_strings PARENT_PATH folder)
file(GLOB abseil ${folder}/libabsl_*.a)

add_library(tarry_ctl_logging OBJECT ${PROJECT_SOURCE_DIR}/packaging/static_logging.cc)
target_link_libraries(tarry_ctl_logging PRIVATE tarry_flags spdlog::spdlog)
target_compile_options(tarry_ctl_logging PRIVATE -O0 -U_FORTIFY_SOURCE)
# With all objects before the archives, these supply every symbol, and the modules' shared libraries are not needed.
foreach(part settings io runtime ctl_logging)
  target_sources(tarrymqctl PRIVATE $<TARGET_OBJECTS:tarry_${part}>)
endforeach()
target_link_options(tarrymqctl PRIVATE -static-libstdc++ -static-libgcc LINKER:--as-needed)
target_link_libraries(tarrymqctl PRIVATE -Wl,--start-group ${abseil} ${archive_boost_url} -Wl,--end-group)
