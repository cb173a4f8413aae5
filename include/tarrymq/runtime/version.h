// The name of this build. cmake/version.cmake writes the definitions.
#pragma once

namespace tarry {

extern const char* const kVersion;  // Such as "1.2.3".
extern const char* const kCommit;   // Ends in "-dirty" if sources were changed, or is "unknown".
extern const char* const kBuild;    // Both, as people read them.

}  // namespace tarry
