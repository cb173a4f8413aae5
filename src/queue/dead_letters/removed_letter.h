#pragma once

#include <string_view>

#include "queue/dead_letters/outgoing_letter.h"
#include "tarrymq/amqp/table_writer.h"

// A message that was purged, deleted with its queue or taken for a duplicate has not died. The
// trash keeps it with a mark in place of x-death, and the mark goes when it comes back.
namespace tarry {

/// The broker time of the purge or deletion, by which its undo finds the messages.
inline constexpr std::string_view kRemovedAtHeader = "x-tarry-removed-at";

/// The letter has no target yet.
OutgoingLetter make_removed_letter(const QueueContext& queue, const RecordView& record,
                                   DeathReason reason, uint64_t removed_ms,
                                   std::string_view last_error, std::string_view attempts);

/// Returns "purged", "deleted", "duplicate" or "" for the headers of a message in a trash.
std::string_view removal_reason(ByteSpan headers);

/// Erases the mark from `headers`, which was made from `stored`. The message of a delayed exchange
/// gets what is left of its delay.
void restore_removed(const QueueContext& trash, ByteSpan stored, TableWriter& headers);

}  // namespace tarry
