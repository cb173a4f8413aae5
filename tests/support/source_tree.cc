#include "support/source_tree.h"

namespace tarry::test {

std::string source_path(const std::string& relative) { return TARRY_SOURCE_DIR "/" + relative; }

}  // namespace tarry::test
