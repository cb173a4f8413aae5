#pragma once

// Turns what a queue or a trash has counted into the rows of the list of causes.

#include <string>

#include "tarrymq/broker/management/failures.h"

namespace tarry {

/// While memory is short, a count may lack its queue.
const std::string& failed_in(const QueueIdentity& holder, const CauseCount& count);
void add_to_row(CauseRow& row, const QueueIdentity& holder, const CauseCount& count);
/// Leaves only what the reader may know of a dead-letter queue or its trash. What has failed in
/// that queue itself may be anybody's letter, so it keeps its number but not its error.
void keep_readable(CauseCensus& census, const QueueIdentity& holder, const LetterReader& reader);

}  // namespace tarry
