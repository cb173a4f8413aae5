#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/queue/message_filter.h"
#include "tarrymq/retry/due_histogram.h"
#include "tarrymq/runtime/body.h"

namespace tarry {

// What an operator sees of a queue's waiting messages, and does to them (retry-spec 37). Values,
// as they cross threads. Instants are broker time in ms.

/// Entries of a page at most, and bytes of payloads in one: what goes beyond is shown without its
/// payload.
inline constexpr uint64_t kWaitingPageMax = 10'000;
inline constexpr uint64_t kWaitingPayloadBytesMax = 8 << 20;

/// `<due>-<lane>-<segment>-<ordinal>`, hexadecimal.
struct WaitingId {
  uint64_t due_ms = 0;
  uint8_t lane = 0;
  uint32_t segment = 0, ordinal = 0;
  std::string text() const;
  static std::optional<WaitingId> parse(const std::string& text);
  friend auto operator<=>(const WaitingId&, const WaitingId&) = default;
};

struct WaitingMessage {
  /// Of this wait, also over a restart: a message that has come back and waits again has another
  /// one.
  std::string id;
  uint64_t due_ms = 0;   // when it leaves: the end of its delay, or its expiry if that comes first
  bool expires = false;  // the latter
  bool halted = false;   // it is never retried by itself; unless it expires, `due_ms` is no time
  bool planned = false;  // it has not failed, and `rejected_ms` is 0
  uint64_t rejected_ms = 0;     // when the present delay began
  uint32_t delivery_count = 0;  // what its next delivery carries as x-delivery-count
  std::string exchange, routing_key;
  std::string header;       // content header payload
  std::string body;         // cut to what was asked for
  uint64_t body_bytes = 0;  // of the whole
  std::string task;         // the name of its kind of job, or ""
  std::string last_error;   // of the consumer that rejected it, "" if it said none
  /// If set, `body` has its final length but still has to be read from this file.
  std::shared_ptr<BodyFile> body_file;
};

struct WaitingQuery {
  uint64_t offset = 0, count = 100;         // count: to kWaitingPageMax
  std::optional<uint64_t> due_before_ms{};  // only those
  std::optional<WaitingId> id{};            // that one alone, whatever the above
  uint32_t payload_bytes = 0;               // how much of each body
  /// If set, the answer is a part of the page that ends once its messages take this much memory.
  std::optional<uint64_t> part_bytes{};
  /// Where an earlier part of the page ended. It takes the place of `offset`.
  struct Cursor {
    uint64_t due_ms = 0, sequence = 0;
    uint64_t payload_bytes = 0;  // that the page has shown
  };
  std::optional<Cursor> from{};
};

struct WaitingPage {
  uint64_t total = 0;                    // that wait
  uint64_t matching = 0;                 // of them before due_before_ms (without an id)
  std::vector<WaitingMessage> messages;  // by due time
  std::optional<uint64_t> next_due_ms, last_due_ms;
  std::vector<DueHistogram::Row> histogram;
  std::optional<WaitingQuery> rest;  // asks for the next part, which has only messages
  std::optional<PeerError> error;  // then there is no page
};

enum class WaitingAct : uint8_t {
  redeliver,
  postpone,
  dead_letter,
  drop,
  erase,   // a drop in every state, which is never ordered for the waiting messages alone
  retime,  // the queue's own: its message-ttl has changed (retry-spec 26)
  tidy,    // the queue's own: entries of messages that recovery found on their way out
};

struct WaitingOrder {
  WaitingAct act = WaitingAct::redeliver;
  /// Without it, the order is for all that waits at the call. Its ids may also be WaitingIds.
  std::optional<MessageFilter> filter{};
  std::optional<double> rate{};  // redeliver: at most this many a second come due early
  bool reset_budget = false;     // redeliver: the counter starts from 0 again
  uint32_t delay_ms = 0;         // postpone: none of them is due before this has passed
  bool purges = false;           // it also takes the planned messages that it does not name
  bool to_trash = false;         // drop: they end as in a purge of their queue
  uint64_t removed_ms = 0;       // to_trash: the instant of the purge that this is a part of
  uint64_t limit = UINT64_MAX;   // It takes no more messages than this.
};

/// Counts the messages that a filter selects or may select, but that an action passes over.
struct Spared {
  uint64_t halted = 0, duplicates = 0;  // A retry takes them only if its filter names them.
  uint64_t letters_out = 0;             // dead letters that a consumer holds
  uint64_t large_bodies = 0;  // They meet all conditions but one on the body, which is in a file.
};

/// Answered once what was done is durable. What a crash leaves undone before that still waits.
struct WaitingOutcome {
  uint64_t affected = 0;
  uint64_t failed = 0;  // dead_letter: no target took them; they still wait
  std::string reason{};  // why
  std::optional<PeerError> error{};
  uint64_t kept = 0;  // of the affected ones, about how many the trash keeps
  uint64_t removed_ms = 0;  // for undo_command()
  Spared spared{};
};

/// A message that waited elsewhere and goes on waiting here (a move from another broker's wait
/// queues).
struct GivenMessage {
  std::string exchange, routing_key, header, body;
  uint64_t delay_ms = 0;        // what is left of it
  uint32_t delivery_count = 0;  // deliveries so far
  std::string last_error;
  bool persistent = false;
  std::optional<uint8_t> priority{};
};

}  // namespace tarry
