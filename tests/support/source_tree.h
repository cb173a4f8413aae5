#pragma once

#include <string>

namespace tarry::test {

/// Returns the absolute path of a file in the source tree, such as "docs/reference/settings.md".
std::string source_path(const std::string& relative);

}  // namespace tarry::test
