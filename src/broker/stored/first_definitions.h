#pragma once

#include "broker/core.h"

namespace tarry {

/// Gives a new store the default vhost and user. It blocks until they are durable.
void make_first_definitions(Core& core);

}  // namespace tarry
