#pragma once

#include <string>

#include "http/api/api.h"

namespace tarry::http {

/// Tells whether /api/nodes lists a node with exactly this name.
bool is_known_node(const Context& context, const std::string& name);

}  // namespace tarry::http
