#pragma once

#include <string>
#include <vector>

namespace ctl {

/// Returns the known name that `typed` is most likely a misspelling or a part of, or "" if none is
/// close.
std::string nearest_name(const std::string& typed, const std::vector<std::string>& known);

/// Lets the broker's refusal of a field, such as "'rate' must be", name the option among `words`
/// that has set it.
void name_option_in(std::string& refusal, const std::vector<std::string>& words);

}  // namespace ctl
