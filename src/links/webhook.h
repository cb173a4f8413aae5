#pragma once

#include <optional>
#include <string>

#include "tarrymq/io/http_client.h"
#include "tarrymq/links/definition.h"
#include "tarrymq/links/message.h"

namespace tarry::links {

/// Makes the request for a message. The message's `exchange` is its identity in
/// its queue (kIdentifyArgument).
HttpClient::Post webhook_request(const Message& message, const LinkDefinition& definition,
                                 const LinkUri& url, std::string_view shovel, int64_t now_s);

/// Reports whether a status says that the message itself is wrong. All others are about the
/// receiver, and may end with its next deployment.
constexpr bool blames_message(unsigned status) {
  return status == 400 || status == 413 || status == 415 || status == 422;
}

/// Returns an answer's first line and the start of its body as one short line. Servers often repeat
/// parts of the request there, so it hides what is secret in the definition.
std::string answer_text(const HttpClient::Answer& answer, const LinkDefinition& definition);

/// Reads the header Retry-After, which has seconds or a date. The result is at most a day.
std::optional<int64_t> retry_after_ms(const std::string& value, int64_t now_s);

}  // namespace tarry::links
