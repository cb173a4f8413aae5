#pragma once

#include <string>
#include <vector>

namespace ctl {

/// Returns the known name that `typed` is most likely a misspelling or a part of, or "" if none is
/// close.
std::string nearest_name(const std::string& typed, const std::vector<std::string>& known);

}  // namespace ctl
