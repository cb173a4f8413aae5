#pragma once

#include <string>

#include "tarrymq/io/http_client.h"
#include "tarrymq/links/definition.h"
#include "tarrymq/links/message.h"

namespace tarry::links {

/// Makes the request for a message. The message's `exchange` is its identity in
/// its queue (kIdentifyArgument).
HttpClient::Post webhook_request(const Message& message, const LinkDefinition& definition,
                                 const LinkUri& url, std::string_view shovel, int64_t now_s);

}  // namespace tarry::links
