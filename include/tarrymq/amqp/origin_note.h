#pragma once

#include <span>
#include <string>
#include <string_view>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/runtime/bytes.h"

// Headers can name the queue in which a message has failed, but anybody can write them. So the
// broker puts a note before the headers of such a message unless its publisher may reach every
// queue. It lists the named queues that the publisher could use (retry-spec 52).
//
// The note is the first entry of the stored table, so it goes wherever the message goes. It only
// takes rights away, so a client gains nothing by writing one. Only links get to see it.
//
// The header BCC is stored too, because a dead letter is routed with its keys (retry-spec 30). It
// is the first entry besides the note, and nobody gets to see it.

namespace tarry {

inline constexpr std::string_view kOriginNote = "x-tarry-origins", kBlindKeys = "BCC";

/// Returns false if the content header certainly has neither. It runs for every delivery.
inline bool may_have_hidden_headers(ByteSpan header) {
  size_t at = kContentHeaderFixedBytes;
  if (header.size() <= at + kOriginNote.size()) return false;
  const auto flags = load_be<uint16_t>(&header[at - sizeof(uint16_t)]);
  if ((flags & property_flag::headers) == 0) return false;
  for (const uint16_t text : {property_flag::content_type, property_flag::content_encoding}) {
    if ((flags & text) != 0 && at < header.size()) at += 1 + std::to_integer<size_t>(header[at]);
  }
  at += sizeof(uint32_t) + 1;  // the sizes of the table and of its first name
  if (at >= header.size()) return false;
  const std::string_view name = as_text(header.subspan(at));
  return name.starts_with(kOriginNote) || name.starts_with(kBlindKeys);
}

/// The slow path of without_hidden_headers().
ByteSpan remove_hidden_headers(ByteSpan header, bool keeps_note);
/// Returns the content header as a client may see it. It is valid until this thread's next call.
inline ByteSpan without_hidden_headers(ByteSpan header, bool keeps_note = false) {
  return may_have_hidden_headers(header) ? remove_hidden_headers(header, keeps_note) : header;
}

/// Moves BCC to the place where it is hidden, or removes it if it has no keys.
void hide_blind_keys(FieldTable& headers);

/// Returns the content header with a note of these queues in place of any other.
std::string with_origin_note(ByteSpan header, std::span<const std::string> queues);

/// These two take a checked header table.
bool has_origin_note(ByteSpan table);
/// Returns true if there is no note, or if it lists the queue.
bool origin_note_allows(ByteSpan table, std::string_view queue);

}  // namespace tarry
