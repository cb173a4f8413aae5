#pragma once

#include <optional>
#include <string>

#include "http/api/common.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/queue/waiting.h"

namespace tarry::http {

/// A list shows this much of each payload unless it is asked for another size.
inline constexpr uint32_t kPayloadBytesDefault = 1024;

/// Returns the properties that a content header has.
Json properties_json(std::string_view header);

/// A message for an answer. Its payload may be too long to encode at once, so it is kept apart.
struct ShownMessage {
  Json fields;
  std::string payload;
  bool as_text = false;  // or else in base64
};
/// A message as POST .../get shows it. `base64`: always, else only what is no UTF-8. `truncate`:
/// bytes of payload shown.
ShownMessage shown_message(GotMessage message, bool base64, std::optional<uint64_t> truncate);
/// These two take the header and the body out of `message`. The second adds the fields of a retry.
ShownMessage shown_stored(WaitingMessage& message, bool base64);
ShownMessage shown_waiting(WaitingMessage& message, TimeOfDay day);
/// Writes `count` messages with a separator between them, and then `end`. It asks for each one
/// once.
BodyWriter messages_writer(size_t count, std::function<ShownMessage(size_t)> show, std::string end,
                           char between = ',');
/// A cut through the middle of a UTF-8 sequence is moved before it, so that cut text stays text.
void drop_cut_character(std::string& text);

}  // namespace tarry::http
