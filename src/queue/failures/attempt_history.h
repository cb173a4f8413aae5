#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "queue/ready/lane.h"
#include "tarrymq/queue/failures.h"

// The latest attempts of a failed message (retry-spec 47). While the message is in the queue, its
// log keeps them encoded. A dead letter carries them in a header.
namespace tarry {

/// These values are stored.
enum class AttemptKind : uint8_t {
  reject,
  nack,
  retry,
  permanent,
  channel_closed,
  timeout,
  recover,
  snooze  // This is no attempt. It marks a message until its next return, and is never shown.
};

std::string encode_attempt(uint32_t number, uint64_t time_of_day_ms, AttemptKind kind,
                           std::string_view consumer, std::string_view error);
/// Adds an encoded attempt to the history of each message. Returns false if earlier ones have to
/// be read first. The caller must then call store_late_attempts() in the following turns.
bool add_attempt(Lane& lane, const Run& run, std::string_view attempt);
/// Returns true when none is left.
bool store_late_attempts(Lane& lane);
/// Gets the encoded attempts of a message. It goes without them while the log cannot be read.
Fetch read_attempts(Lane& lane, const Position& position, std::string& encoded);

/// Returns the time of the last one of some encoded attempts, or 0.
uint64_t last_attempt_time(std::string_view encoded);
/// Returns the kind of the last one of the `encoded` attempts, or else of those in a header table.
std::optional<AttemptKind> last_attempt_kind(ByteSpan headers, std::string_view encoded);
/// Returns the latest attempts of those in a header table and the `encoded` ones that followed.
std::vector<Attempt> attempts_of(ByteSpan headers, std::string_view encoded);
/// Returns the same as the encoded elements of the array in the header kAttemptsHeader.
std::string attempts_field(ByteSpan headers, std::string_view encoded);

}  // namespace tarry
