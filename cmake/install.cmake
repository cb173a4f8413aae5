# What `cmake --install` puts where. tools/release makes its tarballs, packages and images of this.
# All destinations are relative, so that `--prefix` moves them. install_service.cmake.in has the one exception.
if(CMAKE_INSTALL_PREFIX_INITIALIZED_TO_DEFAULT)
  set(CMAKE_INSTALL_PREFIX /usr CACHE PATH "Where cmake --install puts it" FORCE)
endif()
include(GNUInstallDirs)

# The file of every setting, with the data where a service has it.
file(READ ${PROJECT_SOURCE_DIR}/config/tarrymq.toml settings)
string(REPLACE "data_dir = \"./data\"" "data_dir = \"/var/lib/tarrymq\"" settings "${settings}")
file(CONFIGURE OUTPUT packaging/tarrymq.toml CONTENT "${settings}" @ONLY)
configure_file(${PROJECT_SOURCE_DIR}/cmake/install_service.cmake.in packaging/install_service.cmake @ONLY)

# Manual pages from --help, and completions from the commands themselves: not part of `all`, since help2man is not
# needed to build. What was made is installed.
find_program(TARRY_HELP2MAN help2man)
set(pages ${CMAKE_BINARY_DIR}/packaging)
add_custom_target(extras COMMAND ${CMAKE_COMMAND} -E make_directory ${pages})
function(tarry_page program about)  # Further arguments go to help2man.
  if(TARRY_HELP2MAN)
    add_custom_command(TARGET extras POST_BUILD COMMAND ${CMAKE_COMMAND} -E env LC_ALL=C.UTF-8 ${TARRY_HELP2MAN} --no-info
      --name=${about} --version-string=${PROJECT_VERSION} --manual=TarryMQ --output=${pages}/${program}.1 ${ARGN}
      "${CMAKE_CROSSCOMPILING_EMULATOR} ./${program}" WORKING_DIRECTORY ${CMAKE_BINARY_DIR} VERBATIM)
  endif()
  add_dependencies(extras ${program})
endfunction()
tarry_page(tarrymq "message broker for AMQP 0-9-1 with delayed retries")
tarry_page(tarrymqctl "manage a TarryMQ broker" --help-option=help)
tarry_page(tarrymqperf "generate load on an AMQP 0-9-1 broker")
tarry_page(tarrymq-dump "inspect and recover a TarryMQ data directory")
foreach(shell bash zsh fish)
  add_custom_command(TARGET extras POST_BUILD
    COMMAND ${CMAKE_CROSSCOMPILING_EMULATOR} $<TARGET_FILE:tarrymqctl> completion ${shell} > ${pages}/completion.${shell})
endforeach()

install(TARGETS tarrymq tarrymqctl tarrymqperf tarrymq-dump RUNTIME)
install(SCRIPT ${pages}/install_service.cmake COMPONENT service)
install(FILES packaging/systemd/sysusers.conf DESTINATION lib/sysusers.d RENAME tarrymq.conf COMPONENT service)
# The documentation and the files it links to keep their relative paths, so that the links work when installed.
# conformance/manual/doc_examples.py installs this component and checks them.
file(GLOB documents RELATIVE ${PROJECT_SOURCE_DIR} CONFIGURE_DEPENDS README.md LIBRARIES.md docs/*.md docs/*/*.md src/*.md
  src/*/*.md src/http/pages/vendor/*.md src/*/*/*.md tests/bench/*.md tests/cluster/*.md tests/cluster/*/*.md conformance/*.md)
set(linked_files)
foreach(document ${documents})
  file(READ ${PROJECT_SOURCE_DIR}/${document} text)
  string(REPLACE "](" "<link>" text "${text}")  # An unpaired bracket would break CMake's list of matches.
  string(REGEX MATCHALL "<link>[A-Za-z0-9_./-]+" links "${text}")
  cmake_path(GET document PARENT_PATH directory)
  foreach(link ${links})
    string(REPLACE "<link>" "" link ${link})
    cmake_path(APPEND directory ${link} OUTPUT_VARIABLE linked_file)
    cmake_path(NORMAL_PATH linked_file)
    if(EXISTS ${PROJECT_SOURCE_DIR}/${linked_file} AND NOT IS_DIRECTORY ${PROJECT_SOURCE_DIR}/${linked_file})
      list(APPEND linked_files ${linked_file})
    endif()
  endforeach()
endforeach()
list(APPEND documents ${linked_files})
list(REMOVE_DUPLICATES documents)
foreach(document ${documents})
  cmake_path(GET document PARENT_PATH directory)
  install(FILES ${document} DESTINATION ${CMAKE_INSTALL_DOCDIR}/${directory} COMPONENT docs)
endforeach()
# Earlier packages had the dashboard here, and Grafana may be set up to read it.
install(FILES config/grafana-dashboard.json DESTINATION ${CMAKE_INSTALL_DOCDIR})
install(FILES LICENSE DESTINATION ${CMAKE_INSTALL_DOCDIR} RENAME copyright)
# What is built in (LIBRARIES.md) asks for its own licence to be passed on (not Boost, in binaries).
foreach(library htm preact uplot)
  install(FILES src/http/pages/vendor/LICENSE.${library} DESTINATION ${CMAKE_INSTALL_DOCDIR}/licences RENAME ${library})
endforeach()
foreach(package nlohmann-json3-dev libtomlplusplus-dev libcli11-dev)
  install(FILES /usr/share/doc/${package}/copyright DESTINATION ${CMAKE_INSTALL_DOCDIR}/licences RENAME ${package} OPTIONAL)
endforeach()
foreach(program tarrymq tarrymqctl tarrymqperf tarrymq-dump)
  install(FILES ${pages}/${program}.1 DESTINATION ${CMAKE_INSTALL_MANDIR}/man1 OPTIONAL)
endforeach()
install(FILES ${pages}/completion.bash DESTINATION ${CMAKE_INSTALL_DATADIR}/bash-completion/completions RENAME tarrymqctl OPTIONAL)
install(FILES ${pages}/completion.zsh DESTINATION ${CMAKE_INSTALL_DATADIR}/zsh/vendor-completions RENAME _tarrymqctl OPTIONAL)
install(FILES ${pages}/completion.fish DESTINATION ${CMAKE_INSTALL_DATADIR}/fish/vendor_completions.d RENAME tarrymqctl.fish OPTIONAL)
