#pragma once

#include <string_view>

namespace tarry {

/// An auto-delete queue that has messages outlasts a last consumer with this argument. Links set
/// it, because they also leave when they pause or their target is away.
inline constexpr std::string_view kKeepBacklogArgument = "tarry-keep-backlog";

}  // namespace tarry
