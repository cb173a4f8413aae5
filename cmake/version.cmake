# Writes the source OUT, which names the build. It is the only unit that a new commit makes the compiler read again.
#   cmake -DTOP=FOLDER -DVERSION=1.2.3 -DOUT=FILE -P version.cmake
set(commit "$Format:%H$")  # git archive fills this in.
if(EXISTS ${TOP}/.git)
  set(git git -c safe.directory=${TOP} --no-optional-locks -C ${TOP})
  execute_process(COMMAND ${git} rev-parse HEAD OUTPUT_VARIABLE commit ERROR_QUIET)
  execute_process(COMMAND ${git} status --porcelain src include tools OUTPUT_VARIABLE changes ERROR_QUIET)
endif()
string(SUBSTRING "${commit}" 0 10 commit)
if(NOT commit MATCHES "^[0-9a-f]+$")
  set(commit unknown)
elseif(changes)
  string(APPEND commit -dirty)
endif()
file(CONFIGURE OUTPUT ${OUT} CONTENT [[#include "tarrymq/runtime/version.h"
const char* const tarry::kVersion = "${VERSION}";
const char* const tarry::kCommit = "${commit}";
const char* const tarry::kBuild = "${VERSION} (commit ${commit})";
]])
