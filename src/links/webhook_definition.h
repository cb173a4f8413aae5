#pragma once

#include "links/key_reader.h"

namespace tarry::links {

/// Reads the address of an HTTP proxy. The error does not quote it.
Result<LinkUri, std::string> parse_proxy(std::string_view text);

/// Reads the keys of a shovel that concern delivery to a URL.
void read_webhook(KeyReader& in, LinkDefinition& out, bool calls_url);

}  // namespace tarry::links
