#pragma once

#include <string>
#include <string_view>

namespace tarry::monitor {

/// Returns one line in which no chat finds a mention or a link. Errors and names come from the
/// users of any vhost, and must not speak to whoever is on call with the broker's voice.
std::string without_markup(std::string_view text);

}  // namespace tarry::monitor
