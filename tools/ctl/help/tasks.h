#pragma once

#include <string>
#include <string_view>

namespace ctl {

/// Returns the tasks that people search for with these words, each with the recommended command and
/// its page of the manual, or "" if there is none. Empty words select all tasks.
std::string describe_tasks(std::string_view words);

}  // namespace ctl
