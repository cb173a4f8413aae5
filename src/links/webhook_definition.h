#pragma once

#include "links/key_reader.h"

namespace tarry::links {

/// Reads the keys of a shovel that concern delivery to a URL.
void read_webhook(KeyReader& in, LinkDefinition& out, bool calls_url);

}  // namespace tarry::links
