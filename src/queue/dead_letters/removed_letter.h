#pragma once

#include <string_view>

#include "queue/dead_letters/outgoing_letter.h"
#include "queue/ready/lane.h"
#include "tarrymq/amqp/table_writer.h"
#include "tarrymq/queue/undo.h"
#include "tarrymq/storage/last_parks.h"

// A message that was purged, deleted with its queue or taken for a duplicate has not died. The
// trash keeps it with a mark in place of x-death, and the mark goes when it comes back.
namespace tarry {

/// The letter has no target yet.
OutgoingLetter make_removed_letter(const QueueContext& queue, const RecordView& record,
                                   DeathReason reason, uint64_t removed_ms,
                                   std::string_view last_error, std::string_view attempts);

/// The messages of a delayed exchange have only a due time, which make_removed_letter() keeps.
inline bool keeps_state(const QueueContext& queue, DeathReason reason) {
  return (reason == DeathReason::purged || reason == DeathReason::deleted) &&
         !queue.serves_delayed_exchange();
}
/// Adds a MessageRecord with the wait and the counter of the message, if it has any. Its instants
/// are in broker time.
void add_state(OutgoingLetter& out, const Lane& lane, const Fetched& fetched,
               std::string_view attempts, const std::optional<LastParks::Park>& park);
/// Makes a letter out of the trash take that state back to its queue, or removes the state.
void bring_state_back(OutgoingLetter& out, bool returns_to_owner, uint64_t now_ms);

/// Erases the mark from a dead letter for the trash, because a client must have written it.
void erase_false_mark(std::string& header);

/// Returns "purged", "deleted", "duplicate" or "" for the headers of a message in a trash.
std::string_view removal_reason(ByteSpan headers);

/// Erases the mark from `headers`, which was made from `stored`. The message of a delayed exchange
/// gets what is left of its delay.
void restore_removed(const QueueContext& trash, ByteSpan stored, TableWriter& headers);

}  // namespace tarry
