#pragma once

#include "queue/retries/waiting_messages.h"
#include "tarrymq/queue/message_record.h"
#include "tarrymq/runtime/time_of_day.h"

// Converts between the state of a stored message and its MessageRecord.
namespace tarry {

/// Leaves out the error and the history, which may need a read. `entry` is null unless it waits.
MessageRecord record_of(const QueueContext& queue, const Lane& lane, const Fetched& fetched,
                        const DueEntry* entry, TimeOfDay day);

/// Gives a message that has just been appended its wait, its error and its history.
void restore_state(const QueueContext& queue, WaitingMessages& waiting, Lane& lane,
                   const Position& position, const RecordParts& parts, const MessageRecord& record,
                   TimeOfDay day);

}  // namespace tarry
