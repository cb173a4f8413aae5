#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/deduplication.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/result.h"

// What readers and the broker say to a stream (docs/reference/streams.md).
// stream_page.h has the rest.
namespace tarry {

class QueueHandle;

/// A stream stores the places of at most this many named readers and fed queues.
inline constexpr size_t kStreamPlacesMax = 10'000;

/// Says in an error text what parse_stream_age() accepts.
inline constexpr std::string_view kStreamAgeForm =
    "a whole number of at least 1 with Y, M, D, h, m or s, such as 7D";
/// Returns the milliseconds. A year has 365 days and a month 30. Very long ages saturate.
std::optional<uint64_t> parse_stream_age(std::string_view text);

/// A place in a stream, as x-stream-offset names it.
struct StreamPoint {
  enum class Kind : uint8_t {
    first,
    next,
    offset,
    back,  // `value` messages before the end. The word "last" is 1.
    time,  // `value` is the time of day in milliseconds.
    age,   // `value` milliseconds ago
  } kind = Kind::next;
  uint64_t value = 0;

  /// Accepts first, last, next, an offset, a negative number, an age such as 2h, and what text()
  /// returns.
  static std::optional<StreamPoint> parse(std::string_view text);
  /// A time is "@" and its milliseconds.
  std::string text() const;
  friend bool operator==(const StreamPoint&, const StreamPoint&) = default;
};

/// Chooses messages by their header x-stream-filter-value.
struct StreamFilter {
  /// With x-filter-match-type, texts on both sides are lists with commas.
  enum class Match : uint8_t { whole, any, all };

  std::vector<std::string> values{};  // Without any, all messages pass.
  Match match = Match::whole;
  bool unfiltered = false;  // Messages without a value pass too.

  /// `header` is the payload of a content header.
  bool passes(ByteSpan header) const;
};

/// The arguments of a stream's consumer, or of a queue with x-stream-source.
struct ReaderOptions {
  StreamPoint from{};
  StreamFilter filter{};
  bool tracked = false;

  /// Reads x-stream-offset, x-stream-filter, x-stream-match-unfiltered, x-filter-match-type and
  /// x-stream-automatic-offset-tracking from an encoded table, and ignores the rest.
  static Result<ReaderOptions, ArgumentComplaint> parse(ByteSpan arguments);
};

/// What a stream keeps in the definitions. `kind` and `name` are its key within the stream.
struct StreamPlace {
  enum class Kind : uint8_t {
    end,     // No new message gets an offset below this one. It has no name.
    reader,  // Its name is the consumer tag.
    feed,    // Its name is the id of the fed queue, in decimal.
    replay,  // Its name is the id of the redrive, in decimal.
  } kind = Kind::end;
  std::string name{};
  uint64_t offset = 0;  // of the first message that is not done
  uint64_t count = 0;   // Its meaning depends on the kind (src/storage/FORMAT_ROCKSDB.md).
};

/// Keeps a queue filled from a stream, from the queue's stored place or else from `options.from`.
struct FeedOrder {
  std::weak_ptr<QueueHandle> queue;
  ReaderOptions options{};
};

/// How much a fed queue wants. It takes one message of any size if `is_empty` is set.
struct QueueNeed {
  uint64_t messages = 0, bytes = 0;
  bool is_empty = false;
};

/// A named reader or a fed queue, as listings show it.
struct StreamReaderInfo {
  std::string name;  // the consumer tag, or the queue's name
  bool is_queue = false;
  bool connected = false;
  uint64_t offset = 0;  // of the first message that it has not acknowledged, or has not been fed
  uint64_t lag = 0;     // how many stored messages lie at and behind that offset
  uint64_t overtaken = 0;  // how many it has lost to retention since an operator last moved it
};

/// An operator's change of a stream. A move beyond the stream's next offset is error 406.
struct StreamChange {
  enum class Kind : uint8_t {
    move_reader,    // It creates the reader if there is none, and also moves a connected one.
    forget_reader,  // 404 if there is none, and 409 while it is connected.
    move_feed,      // `name` is the fed queue's. 404 if there is none.
    trim,           // Drops the whole segments before `to`, but never the newest.
  } kind;
  std::string name{};
  StreamPoint to{};
  bool is_dry_run = false;
};

/// It comes when the change is durable.
struct StreamOutcome {
  uint64_t offset = 0;    // the new place, or the first offset after a trim
  uint64_t messages = 0;  // that a trim has dropped, or that lie between the two places
  std::optional<PeerError> error{};
  /// The place before the change, unless the reader is new. A forgotten one moves to the end.
  std::optional<uint64_t> from{};
  std::vector<std::string> overtaken{};  // those that a trim passes, as in "reader 'r'"
};

/// Makes a redrive of a stream copy a stretch of it. The messages stay in the stream.
struct ReplayRange {
  StreamPoint from{StreamPoint::Kind::first};
  StreamPoint to{};  // The message at an offset, or at that very time, is included.
  /// If set, the messages go to this exchange instead of the redrive's target.
  std::optional<std::string> exchange{};
  std::optional<std::string> routing_key{};  // for the exchange; by default each message's own
};

}  // namespace tarry
