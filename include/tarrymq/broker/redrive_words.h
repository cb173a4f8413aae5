#pragma once

#include <optional>
#include <string>

#include "tarrymq/broker/objects.h"
#include "tarrymq/storage/trash_id.h"

// Tells what a redrive or a replay does, for its answers, its progress and the audit record.
namespace tarry {

/// How long a request waits for the end of a redrive without a rate, before it says that it goes
/// on.
inline constexpr uint32_t kRedrivePatienceMs = 10'000;

/// Returns the part of the trash that a redrive with this filter takes from, if any.
std::optional<TrashKind> trash_of(const MessageFilter& filter);
bool has_moved_all(const RedriveInfo& info);
/// Returns the source and the target, as in "from queue 'a' to queue 'b'".
std::string redrive_way(const std::string& queue, const RedriveRequest& request);
/// Returns what it has done, as in "moved 3 of 5 messages from queue 'a' to queue 'b'".
std::string redrive_deed(const RedriveInfo& info);
/// Returns the sentences of its reason that say what is left to do, each after a space.
std::string redrive_remarks(const RedriveInfo& info);
/// Says in a sentence that it was stopped or cancelled, or has ended, and why.
std::string redrive_end(const RedriveInfo& info);
/// Says in whole sentences how far it has come, or how it has ended.
std::string redrive_summary(const RedriveInfo& info);
/// Says what the user has done with an ended one, for the audit record.
std::string redrive_record(const RedriveInfo& info);

}  // namespace tarry
