#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "queue/core/fifo.h"
#include "queue/dead_letters/outgoing_letter.h"
#include "queue/stream/stream_job.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/queue/convoy.h"

namespace tarry {

/// Copies messages of a stream to queues in order, and keeps a place behind those that have
/// arrived. A copy moves like a dead letter, except that its source stays. Its move is open until
/// the place is stored, so whatever is sent again after a crash or a refusal arrives only once.
class Copier {
 public:
  Copier(StreamParts& parts, KeptPlace& place);
  ~Copier();
  Copier(const Copier&) = delete;
  Copier& operator=(const Copier&) = delete;

  /// Gives a result to the Copier of this token, if that still exists.
  static void take_result(StreamParts& parts, uint64_t token, DeadLetterResult result);
  /// Keeps a move that a start has found in `holder` open for as long as its place needs it.
  static void adopt_move(StreamParts& parts, const Origin& origin, QueueId holder);

  /// Returns true if send() may be called. If not, a turn follows, unless a copy has failed.
  bool may_send() const;
  /// The caller sets the exchange, the routing key and what else differs between copies.
  void send(const StreamRecord& message, const PropertiesView& properties, OutgoingLetter out);
  /// Moves the place past all copies that have arrived, up to the cursor. Returns their number.
  uint64_t advance();
  /// Returns true if each copy has had its result.
  bool landed() const { return unanswered_ == 0; }
  /// Forgets the failure and goes back to the place.
  void rewind();

  struct Failure {
    DeadLetterResult result;
    std::string routing_key;
  };
  StreamCursor cursor;
  std::optional<Failure> failure;  // of the first copy that has not arrived
  /// If it is set, a copy without a route is counted here and is no failure.
  std::optional<uint64_t> unroutable;
  uint64_t in_part = 0;  // copies that one queue took and another refused

 private:
  struct Flight {
    uint64_t offset, bytes;
    std::string routing_key;
    std::optional<DeadLetterResult> result{};
  };

  StreamParts& parts_;
  KeptPlace& place_;
  const uint32_t number_;
  uint32_t convoy_ = new_convoy();
  Fifo<Flight> flights_;
  uint32_t first_flight_ = 0;  // the lower half of its token
  uint64_t unanswered_ = 0, flying_bytes_ = 0;
};

}  // namespace tarry
