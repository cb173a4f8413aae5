#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/queue/message_filter.h"

// An import and a move bring a message to another queue together with what its old queue knew about
// it (job-spec 30 to 36). That travels in one header, which the receiving queue removes.
namespace tarry {

struct Attempt;

inline constexpr std::string_view kRecordHeader = "x-tarry-record";

/// Instants are times of day in ms, and 0 stands for none.
struct MessageRecord {
  /// These values are sent to other brokers.
  enum class Kind : uint8_t {
    ready,
    waiting,
    planned,
    halted,
    // Only a move sends the rest. They are no messages, and have no body.
    remembered_id,  ///< The properties have an id that a window keeps.
    cancel,         ///< `job_id` was cancelled at `published_ms`.
    failed_job,     ///< `series` is the key of its id, as in job-spec 28.
  };
  Kind kind = Kind::ready;

  /// The message had this place in its source. No other segment of any broker has the same
  /// `series`, so that and the ordinal identify it.
  MessageId source{};
  uint64_t series = 0;
  uint64_t label = 0;  // Imports with different labels do not know of each other.

  uint64_t published_ms = 0, failed_ms = 0, due_ms = 0;
  uint64_t birthmark = 0;
  uint32_t counter = 0;
  uint32_t spared = 0;  // of the returns in `counter`, those that were no failures (retry-spec 55)
  uint8_t hops = 0;
  bool is_moved = false;    // The ids of both queues count as those of one.
  bool is_publish = false;  // A client has published it during the move.
  bool is_superseded = false;
  std::string error{}, history{}, job_id{};

  bool waits() const { return kind >= Kind::waiting && kind <= Kind::halted; }
};

/// Returns the content header with this record, and with this size of the body. It returns "" for a
/// malformed one.
std::string with_record(ByteSpan header, const MessageRecord& record, uint64_t body_bytes);
/// Returns the record of a content header, and gives `rest` the header as it was without it.
std::optional<MessageRecord> take_record(ByteSpan header, std::string& rest);

/// Encodes those of a message's attempts that its content header does not have.
std::string history_of(std::span<const Attempt> attempts, bool is_snoozed, ByteSpan header);

}  // namespace tarry
