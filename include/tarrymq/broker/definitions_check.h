#pragma once

#include <string>

namespace tarry {

/// Says why an import of `text` into the whole broker would be refused, or returns "". It needs no
/// broker, so a start can call it before any file has changed.
std::string check_definitions(const std::string& text);

}  // namespace tarry
